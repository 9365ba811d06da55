#!/bin/sh
# Runs on a machine with the cluster's HAProxy, and talks to the sockets that haproxy.cfg opens.
#   install             Installs and starts dynamo-balancer.service, which runs `follow`. Needs root.
#   follow              Gives HAProxy the new address of a node's name. HAProxy's own resolver would read neither
#                       /etc/hosts nor a search domain.
#   check HOST:PORT...  Exits with 2 unless HAProxy reaches these nodes, or with 3 if it cannot tell.
#   pid [FORMER]        Prints HAProxy's process ID, and fails while that is FORMER.
#   move                Activates haproxy.cfg.new, and ends once a new process has taken over. Needs root.
set -u
installed=/etc/haproxy/dynamo-balancer.sh

# ask status|admin COMMAND
ask() {
    LC_ALL=C perl -MIO::Socket::UNIX -e 'alarm 5; $s = IO::Socket::UNIX->new($ARGV[0]) or die "$ARGV[0]: $!\n";
        print $s "$ARGV[1]\n"; print <$s>' "/run/haproxy-dynamo-$1.sock" "$2"
}

# addresses HOST: with a space on both sides of each.
addresses() {
    getent ahosts "$1" | awk '$2 == "STREAM" { printf " %s ", $1 }'
}

# The columns of `show servers state`: 2 backend, 4 server, 5 address, 6 is up, 7 is in maintenance, 11 result of the
# last check (15 to 17: an HTTP reply), 18 name, 19 port. A node has a server in each of three backends.
check() {
    if ! state=$(ask status 'show servers state' 2>&1); then
        echo "HAProxy does not answer at $state"
        if [ -e "$installed" ]; then exit 2; else exit 3; fi
    fi
    code=0
    for node; do
        host=$(echo "${node%:*}" | tr -d '[]')
        echo "$state" | awk -v node="$node" -v host="$host" -v port="${node##*:}" -v known="$(addresses "$host")" '
            $19 == port && (tolower($18) == host || $5 == host || $18 == "-" && index(known, " " $5 " ")) {
                server = $2 "/" $4
                if ($5 == "-") why = server " has no address"
                else if ($7) why = server " is disabled"
                else if (known != "" && !index(known, " " $5 " ")) why = server " has the former address " $5
                else if ($11 < 15 || $11 > 17) why = "the health check of " server " gets no reply from " $5
                else { reached++; up += $6 }
            }
            END {
                if (reached >= 3 && up) exit
                if (!why) why = reached < 3 ? "a backend lacks its server" : "it is marked as down"
                print "HAProxy does not reach " node ": " why "."
                exit 1
            }' || code=2
    done
    exit $code
}

# A name that does not resolve keeps its last address. Prints the names that HAProxy has never resolved, and now could.
set_addresses() {
    ask status 'show servers state' 2>/dev/null |
        awk '$2 ~ /^(seat|fresh|ready)$/ && $18 != "-" { servers[$18 " " $5] = servers[$18 " " $5] " " $2 "/" $4 }
            END { for (it in servers) print it servers[it] }' |
        while read -r name address servers; do
            known=$(addresses "$name")
            case $known in "" | *" $address "*) continue ;; esac
            known=${known# }
            [ "$address" != - ] || { echo "$name"; continue; }
            for server in $servers; do echo "$server: $(ask admin "set server $server addr ${known%% *}")" >&2; done
        done
}

# Only a reload gives a server its first address. It closes connections, so one that has not helped is seldom repeated.
follow() {
    tried=
    while :; do
        late=$(set_addresses | sort)
        attempt="$late $(($(date +%s) / 300))"
        [ -z "$late" ] || [ "$attempt" = "$tried" ] || systemctl reload haproxy
        tried=$attempt
        sleep 5
    done
}

pid() {
    ask status 'show info' | sed -n 's/^Pid: //p' | grep -vx "$1"
}

# Clients wait meanwhile, so this does all its steps in one call.
move() {
    file=/etc/haproxy/haproxy.cfg
    former=$(pid '' 2>/dev/null)
    [ ! -e $file.new ] || mv --backup=simple $file.new $file || exit
    systemctl reload haproxy || exit
    for _ in $(seq 600); do
        pid "$former" >/dev/null 2>&1 && exit
        sleep 0.05
    done
    exit 1
}

install_service() {
    set -e
    cmp -s "$0" "$installed" || install -m 644 "$0" "$installed"
    umask 022
    cat >/etc/systemd/system/dynamo-balancer.service <<END
[Unit]
Description=Keep HAProxy on the present addresses of the dynamo nodes

[Service]
ExecStart=/bin/sh $installed follow
User=root
Restart=always
NoNewPrivileges=yes
ProtectHome=yes
ProtectSystem=full

[Install]
WantedBy=multi-user.target
END
    systemctl enable dynamo-balancer
    systemctl restart dynamo-balancer
}

case ${1:-} in
    install) install_service ;;
    follow) follow ;;
    check) shift; check "$@" ;;
    pid) pid "${2:-}" ;;
    move) move ;;
    *) echo "usage: $0 install | follow | check HOST:PORT... | pid [FORMER] | move" >&2; exit 1 ;;
esac
