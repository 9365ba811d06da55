package dynamo.siblings;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** What a read has seen. The values and their TTLs are those of the live siblings, newest first. */
record Versions(byte[] context, List<byte[]> values, List<Long> ttlsMs) {
    /** Parses the reply of GETVERSIONS WITHMETA. */
    static Versions parse(String key, Object reply) {
        var parts = (List<?>) reply;
        var versions = new Versions((byte[]) parts.get(0), new ArrayList<>(), new ArrayList<>());
        for (Object entry : (List<?>) parts.get(1)) {
            var fields = fields((List<?>) entry);
            if (fields.containsKey("type")) {
                throw new WrongTypeException(key);
            }
            if ((Long) fields.get("tombstone") == 0) {
                versions.values.add((byte[]) fields.get("value"));
                versions.ttlsMs.add((Long) fields.get("ttl"));
            }
        }
        return versions;
    }

    /** Lettuce returns a simple string as text, and Jedis as bytes. */
    static String text(Object reply) {
        return reply instanceof byte[] bytes ? Codec.string(bytes) : (String) reply;
    }

    /** A map is a flat list, except that Jedis returns a list of pairs in RESP3. */
    private static Map<String, Object> fields(List<?> entry) {
        var fields = new HashMap<String, Object>();
        for (var parts = entry.iterator(); parts.hasNext(); ) {
            Object part = parts.next();
            if (part instanceof Map.Entry<?, ?> pair) {
                fields.put(text(pair.getKey()), pair.getValue());
            } else {
                fields.put(text(part), parts.next());
            }
        }
        return fields;
    }
}
