/** The well-known paths of the API's socket. */

/**
 * The socket that clients use by default, and that a root daemon with the default data directory
 * listens on.
 */
export const SOCKET_PATH_DEFAULT = '/run/skein/skein.sock'

/** The default socket of Docker clients. */
export const DOCKER_SOCKET = '/var/run/docker.sock'
