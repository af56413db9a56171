/** Constants of rtnetlink, from linux/{rtnetlink,if_link,if_bridge,neighbour,fib_rules}.h. */

export const RTM_NEWLINK = 16
export const RTM_DELLINK = 17
export const RTM_GETLINK = 18
export const RTM_SETLINK = 19
export const RTM_NEWADDR = 20
export const RTM_DELADDR = 21
export const RTM_GETADDR = 22
export const RTM_NEWROUTE = 24
export const RTM_DELROUTE = 25
export const RTM_GETROUTE = 26
export const RTM_NEWNEIGH = 28
export const RTM_DELNEIGH = 29
export const RTM_GETNEIGH = 30
export const RTM_NEWRULE = 32
export const RTM_DELRULE = 33
export const RTM_GETRULE = 34

export const IFLA_ADDRESS = 1
export const IFLA_IFNAME = 3
export const IFLA_MTU = 4
export const IFLA_LINK = 5
export const IFLA_MASTER = 10
export const IFLA_PROTINFO = 12
export const IFLA_LINKINFO = 18
export const IFLA_IFALIAS = 20
export const IFLA_AF_SPEC = 26
export const IFLA_NET_NS_FD = 28
export const IFLA_INFO_KIND = 1
export const IFLA_INFO_DATA = 2
export const IFLA_INET6_ADDR_GEN_MODE = 8
export const VETH_INFO_PEER = 1
export const IFF_UP = 1
/** Disables the detection of duplicate addresses. */
export const IFA_F_NODAD = 2
export const IFF_RUNNING = 0x40
export const IFF_LOWER_UP = 0x1_0000
export const IFA_FLAGS = 8
export const IFA_F_NOPREFIXROUTE = 0x200
export const IN6_ADDR_GEN_MODE_NONE = 1

export const IFLA_BR_GROUP_FWD_MASK = 9
/** The bit of LLDP's address, 01:80:c2:00:00:0e, in that mask. */
export const BR_GROUPFWD_LLDP = 0x4000
export const IFLA_BR_MCAST_SNOOPING = 23
export const IFLA_VXLAN_ID = 1
export const IFLA_VXLAN_LOCAL = 4
export const IFLA_VXLAN_LEARNING = 7
export const IFLA_VXLAN_PORT = 15
export const IFLA_MACVLAN_MODE = 1
export const IFLA_IPVLAN_MODE = 1
export const IFLA_VLAN_ID = 1

export const IFLA_BRPORT_MODE = 4
export const IFLA_BRPORT_LEARNING = 8
export const IFLA_BRPORT_UNICAST_FLOOD = 9
export const IFLA_BRPORT_MCAST_FLOOD = 27
export const IFLA_BRPORT_BCAST_FLOOD = 30
export const IFLA_BRPORT_NEIGH_SUPPRESS = 32

export const NDA_DST = 1
export const NDA_LLADDR = 2
export const NDA_IFINDEX = 8
export const NDA_MASTER = 9
export const NUD_NOARP = 0x40
export const NUD_PERMANENT = 0x80
export const NTF_SELF = 2
export const NTF_MASTER = 4
export const NTF_PROXY = 8
export const NTF_ROUTER = 0x80

export const FRA_SRC = 2
export const FRA_PRIORITY = 6
export const FRA_FWMARK = 10
export const FRA_TABLE = 15
export const FRA_FWMASK = 16
export const FRA_PROTOCOL = 21
export const FR_ACT_TO_TBL = 1
export const RTA_DST = 1
export const RTA_OIF = 4
export const RTA_GATEWAY = 5
export const RTA_PRIORITY = 6
export const RTA_TABLE = 15
export const RT_TABLE_MAIN = 254
export const RTPROT_KERNEL = 2
export const RTPROT_STATIC = 4
export const RTN_UNICAST = 1
/** Other types of routes. The plane writes no blackhole (6), unreachable (7) or prohibit (8) routes. */
export const ROUTE_TYPES = { local: [2], broadcast: [3], refusal: [6, 7, 8] } as const
export const RTNH_F_ONLINK = 4
export const RT_SCOPE_UNIVERSE = 0
export const RT_SCOPE_LINK = 253
export const RT_SCOPE_HOST = 254
/** In a deletion, this matches every scope. */
export const RT_SCOPE_NOWHERE = 255

export const MACVLAN_MODES: Readonly<Record<string, number>> = { private: 1, vepa: 2, bridge: 4, passthru: 8 }
export const IPVLAN_MODES: Readonly<Record<string, number>> = { l2: 0, l3: 1, l3s: 2 }

/** Constants for settings that apply to all neighbours of a link (linux/neighbour.h). */
export const RTM_SETNEIGHTBL = 67
export const NDTA_NAME = 1
export const NDTA_PARMS = 6
export const NDTPA_IFINDEX = 1
export const NDTPA_RETRANS_TIME = 5
export const NDTPA_MCAST_PROBES = 11
