# frozen_string_literal: true

# Runs the Ruby helper for tests/system/compat/helpers/driver.rs, which describes the arguments and the lines.

require_relative "../../clients/ruby/siblings"
require_relative "../../clients/ruby/cart"

def run_cart(client, verb, key, item)
  carts = Dynamo::Siblings.new(client, Dynamo::Cart.method(:merge), codec: Dynamo::Cart)
  items = []
  case verb
  when "cart-add" then carts.update(key, &Dynamo::Cart.add(item))
  when "cart-remove" then carts.update(key, &Dynamo::Cart.remove(item))
  when "cart-clear" then carts.update(key, &Dynamo::Cart.clear)
  else items = Dynamo::Cart.items(carts.get(key))
  end
  items
end

def run(client, retry_ms, ttl_ms, verb, key, item = "")
  return run_cart(client, verb, key, item.tr("|", "\n")) if verb.start_with?("cart-")

  union = ->(lists) { lists.flatten.uniq.sort }
  wishes = Dynamo::Siblings.new(client, union, retry_for: retry_ms.to_f / 1000, ttl: (ttl_ms.to_f / 1000).nonzero?)
  return wishes.get(key) if verb == "get"
  return wishes.update(key) { |old| [*old, item] } if verb == "add"

  wishes.delete(key)
  []
end

client = Redis.new(host: "127.0.0.1", port: Integer(ARGV[2]))
$stdout.sync = true
$stdin.set_encoding(Encoding::UTF_8).each_line do |line|
  items = run(client, *line.split)
  puts items ? ["ok", *items].join(" ") : "missing"
rescue Dynamo::Siblings::WrongTypeError
  puts "wrongtype"
rescue Dynamo::Siblings::OutcomeUnknownError
  puts "unknown"
rescue Redis::BaseError, JSON::ParserError, ArgumentError => error
  puts "error #{error.message.inspect}"
end
