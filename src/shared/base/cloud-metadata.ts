/** Where clouds give a machine its credentials, as addresses or in CIDR notation. */
export const METADATA_RANGES = {
  // Most clouds use a link-local address. The others belong to Alibaba, Azure and Oracle.
  ip: ['169.254.0.0/16', '100.100.100.200', '168.63.129.16', '192.0.0.192'],
  // AWS, Google, Scaleway, Akamai and Oracle.
  ip6: ['fd00:ec2::/32', 'fd20:ce::254', 'fd00:42::42', 'fd00:a9fe:a9fe::1', 'fd00:c1::a9fe:a9fe'],
} as const
