#!/usr/bin/env bash
# Takes the machines to the state of this folder, with ssh and sudo. `dynamo init` has written the steps at the end.
# After a pause or a failure, run it again: it continues. Until it has changed a machine, --cancel undoes the update.
# update/0 has the files as they were, and the higher numbers have the stages on the way.
set -eu
umask 077
cd "$(dirname "$0")"
finished=$(cat update/finished 2>/dev/null || echo 0)
number=0

fail() {
    echo "$*" >&2
    exit 1
}

# step COMMAND: runs it, unless an earlier run has.
step() {
    number=$((number + 1))
    [ "$number" -gt "$finished" ] || return 0
    [ "$1" = pause ] || echo "+ $*"
    case $1 in check_* | wait_*) ;; *) touch update/begun ;; esac
    "$@"
    echo "$number" >update/finished
}

pause() {
    echo "$number" >update/finished
    printf '\nPaused. %s Then run %s again.\n' "$1" "$0"
    exit 0
}

# on HOST COMMAND: runs it as root.
on() (
    host=$1
    shift
    if [ "$host" = localhost ]; then sudo "$@"; else ssh "$host" sudo "$@"; fi
)

# patiently COMMAND: repeats it until it succeeds, and shows its output now and then.
patiently() {
    attempts=0
    until output=$("$@" 2>&1); do
        attempts=$((attempts + 1))
        [ $((attempts % 15)) != 0 ] || echo "still waiting: $output"
        sleep 1
    done
}

balancers() {
    grep -v '^#' balancers
}

check_machines() {
    for host; do on "$host" test -d /etc/dynamo || fail "$host needs ssh, sudo and dynamo's package."; done
    for host in $(balancers); do
        on "$host" test -d /etc/haproxy || fail "$host needs ssh, sudo and HAProxy. Or correct the file balancers."
    done
}

check_by_hand() {
    fail "Some nodes share a machine, so this script does not know their services. Do its steps by hand, and then" \
        "delete $PWD/update."
}

check_empty() {
    for host; do
        on "$host" test ! -e /var/lib/dynamo/node.toml ||
            fail "$host has run a node. If you need none of its data, stop it and empty /var/lib/dynamo."
    done
}

# has_keys STAGE
has_keys() {
    "$1/admin" status --json | grep -q '"keys":[1-9]'
}

check_running() {
    "$1/admin" ping >/dev/null || fail "The cluster does not answer. If all its data is lost, update with --recover."
}

check_lost() {
    if has_keys "$1"; then fail "The cluster answers and has keys. To give them up, stop and empty its nodes."; fi
}

check_loaded() {
    has_keys "$1" || fail "The cluster has no key yet. If it should start empty, set one."
}

is_healthy() {
    status=$(ADMIN_NODE=$2 "$1/admin" status --json) && echo "$status" |
        grep -q "\"ready\":\"yes\".*\"change\":\"none\".*\"members\":$3," && return
    ADMIN_NODE=$2 "$1/admin" status
    return 1
}

# wait_for STAGE MEMBERS ADDRESS...: until these nodes are ready, reach that many members, and have moved their data.
wait_for() (
    stage=$1 members=$2
    shift 2
    for address; do patiently is_healthy "$stage" "$address" "$members"; done
    # HAProxy needs two checks to notice.
    sleep 2
)

# install_file HOST OWNER BEFORE AFTER PATH [CHECK]: keeps the machine's own edits, and its former file as PATH~.
install_file() (
    host=$1 owner=$2 before=$3 after=$4 path=$5
    shift 5
    if [ ! -f "$after" ] || cmp -s "$before" "$after"; then exit 0; fi
    if [ -f "$before" ] && ! grep -q -e '-----BEGIN' "$after"; then
        on "$host" cat "$path" >update/current
        dynamo init --merge "$before" "$after" <update/current >update/merged ||
            fail "Make $path on $host agree with $PWD/$before in that line, and run this again."
        after=update/merged
    fi
    on "$host" install -o "$owner" -m 600 /dev/null "$path.new"
    on "$host" tee "$path.new" <"$after" >/dev/null
    [ $# = 0 ] || output=$(on "$host" "$@" "$path.new" 2>&1) || fail "$host: $output"
    on "$host" mv --backup=simple "$path.new" "$path"
)

# install_node HOST BEFORE AFTER: the settings come last, because they name the other files.
install_node() {
    for file in "$3"/*; do
        name=${file##*/}
        [ "$name" = dynamo.toml ] || install_file "$1" dynamo "$2/$name" "$file" "/etc/dynamo/$name"
    done
    install_file "$1" dynamo "$2/dynamo.toml" "$3/dynamo.toml" /etc/dynamo/dynamo.toml dynamo check --config
}

# install_balancers BEFORE AFTER reload|restart
install_balancers() {
    for host in $(balancers); do
        for name in ca.crt balancer.pem; do
            install_file "$host" root "$1/$name" "$2/$name" "/etc/haproxy/dynamo-$name"
        done
        install_file "$host" root "$1/haproxy.cfg" "$2/haproxy.cfg" /etc/haproxy/haproxy.cfg haproxy -c -f
        on "$host" systemctl "$3" haproxy
    done
}

# hand_over STAGE MEMBERS OLD_ADDRESS OLD NEW: a node that runs leaves once the new one has joined.
hand_over() {
    if ADMIN_NODE=$3 "$1/admin" ping >/dev/null 2>&1; then
        wait_for "$1" $(($2 + 1)) "$3"
        patiently "$1/admin" stage leave "$4" now
    else
        patiently "$1/admin" stage replace "$4" "$5" now
    fi
}

# take_out STAGE ADDRESS NAME
take_out() {
    if ADMIN_NODE=$2 "$1/admin" ping >/dev/null 2>&1; then
        "$1/admin" stage leave "$3" now
    else
        "$1/admin" lost "$3"
    fi
}

retire() {
    on "$1" systemctl disable --now dynamo dynamo-backup.timer ||
        echo "If $1 returns, disable dynamo and dynamo-backup.timer there."
}

# require_password STAGE
require_password() {
    "$1/admin" --all -x config set requirepass <update/password
}

# Keeps the former files in history/.
finish() {
    mkdir -p history
    mv update/0 "$(mktemp -d "history/$(date -u +%Y%m%dT%H%M%SZ)-XXX")/files"
    rm -r update apply
    echo "$1"
}

# cancel FILE...
cancel() {
    [ ! -e update/begun ] || fail "This update has changed a machine, so it must be finished."
    for file; do
        mkdir -p "$(dirname "$file")"
        if [ -e "update/0/$file" ]; then cp -p --backup=simple "update/0/$file" "$file"; else rm -f "$file"; fi
        rmdir "$(dirname "$file")" 2>/dev/null || true
    done
    finish "Cancelled."
    exit 0
}

[ -d update ] || fail "There is no update to apply."
[ $# = 0 ] || [ "$*" = --cancel ] || fail "usage: $0 [--cancel]"
