/**
 * The port on which a node's DNS resolvers listen, so that port 53 stays free. IANA has not
 * assigned it, only root can bind it, and it is below the ranges from which the kernel and NFS
 * clients choose source ports.
 */
export const RESOLVER_PORT = 305
