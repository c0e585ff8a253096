#!/bin/sh
# Isolates a node from its peers with nftables, for a limited time.
#
#   partition.sh cut PORT EXPIRY COMMAND...   Drop all TCP and UDP packets from and to PORT, until EXPIRY has passed.
#   partition.sh heal COMMAND...              End that now. It also succeeds if nothing is cut, or the cut has expired.
#
# COMMAND runs a program on the node as root, and passes stdin to it: `ssh HOST sudo`, or `docker exec -i NAME`.
# PORT is the port on which the nodes talk to each other, so clients and SSH still get through.
set -eu

# nft applies its whole input or none of it. Adding the table first lets us delete it even if it does not exist.
remove_table='add table inet chaosctl; delete table inet chaosctl'

cut() {
    port=$1 expiry=$2
    shift 2
    # The kernel removes the port from the set when it expires, and the rules then match nothing.
    "$@" nft -f - <<RULES
$remove_table
table inet chaosctl {
    set ports { type inet_service; flags timeout; elements = { $port timeout $expiry }; }
    chain drop_peers {
        meta l4proto { tcp, udp } th sport @ports drop
        meta l4proto { tcp, udp } th dport @ports drop
    }
    chain input { type filter hook input priority 0; jump drop_peers; }
    chain output { type filter hook output priority 0; jump drop_peers; }
}
RULES
}

heal() {
    echo "$remove_table" | "$@" nft -f -
}

# Without a COMMAND, nft would change the firewall of this machine.
if [ "${1:-}" = cut ] && [ $# -ge 4 ]; then
    "$@"
elif [ "${1:-}" = heal ] && [ $# -ge 2 ]; then
    "$@"
else
    echo "usage: $0 cut PORT EXPIRY COMMAND... | heal COMMAND..." >&2
    exit 2
fi
