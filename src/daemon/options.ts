/** The options of `skein daemon`; `daemon/daemon.ts` builds the node from them. */

import type { GenericResource } from '../store/specs/generic-resources.ts'

/** Log levels. */
export const LOG_LEVELS = ['debug', 'info', 'warn', 'error'] as const

/** Load balancers; `auto` is the best one that the kernel supports and that passed its test. */
export const BALANCERS = ['auto', 'ipvs', 'nftables', 'userspace'] as const

/** Levels of isolation of tasks from their host, strongest first. */
export const ISOLATION_LEVELS = ['container', 'chroot', 'copy'] as const

/** The network of which registries count as a part, wherever they are. */
export const REGISTRY_NETWORK = 'registry'

/** Bytes a second; below it, downloads would look as if they stood still. */
export const IMAGE_RATE_MIN = 1_000

/** How fast images may travel to and from a network. */
export interface NetworkRate {
  /** `10.0.0.0/8`, an address, {@link REGISTRY_NETWORK}; empty: all that no other rate names. */
  readonly network: string
  /** Infinity: no limit. */
  readonly bytesPerSecond: number
  /** The option as it was given. */
  readonly text: string
}

/** Options of the daemon, all with a value. */
export interface DaemonOptions {
  readonly dataDirectory: string
  /** `host:port` on which peers are accepted. */
  readonly listenAddress: string
  /** `host[:port]` at which peers reach this node; empty = derived from the listen address. */
  readonly advertiseAddress: string
  /** Whether other nodes are looked for, and answered, on this machine's links; default true. */
  readonly discovery?: boolean
  /** `host[:port]` where some node of the swarm is found when those that are known are not. */
  readonly seeds?: readonly string[]
  /** Unix socket of the API. */
  readonly socketPath: string
  /** Whether it is found under Docker's path, too, where this host has no Docker. */
  readonly dockerSocket?: boolean
  readonly logLevel: (typeof LOG_LEVELS)[number]
  /** The name that the swarm shows for this node; empty = the machine's. */
  readonly hostname: string
  /** No better one than this is used, and a lesser one where it cannot be. Default `auto`. */
  readonly balancer?: (typeof BALANCERS)[number]
  /** Tasks are refused where nothing as strong as this works. Absent: see `choose-executor.ts`. */
  readonly isolation?: (typeof ISOLATION_LEVELS)[number] | undefined
  /** Programs in containers cannot gain rights, as by setuid, unless their service says so. */
  readonly noNewPrivileges?: boolean
  /** What the node has besides processors and memory. */
  readonly genericResources?: readonly GenericResource[]
  /** A file with the key that unlocks this manager; absent: people unlock it. */
  readonly unlockKeyFile?: string | undefined
  /** Registries that may be asked without encryption: `host` or `host:port`. */
  readonly insecureRegistries?: readonly string[]
  /** URLs of registries that are asked before Docker Hub. */
  readonly registryMirrors?: readonly string[]
  /** Where other engines push and pull images: a loopback address. Absent: nowhere. */
  readonly registryListen?: { readonly host: string; readonly port: number } | undefined
  /** Limits for the traffic of images. */
  readonly imageRates?: readonly NetworkRate[]
  /** `text`: short lines for people; `json`: one object a line. */
  readonly logFormat: 'text' | 'json'
}

/** Docker Swarm's port on all addresses. */
export const LISTEN_ADDRESS_DEFAULT = '0.0.0.0:2377'

/** Where docker and others expect a registry of this machine. */
export const REGISTRY_LISTEN_DEFAULT = '127.0.0.1:5000'

/** Default data directory of a daemon that runs as root. */
export const DATA_DIRECTORY_DEFAULT = '/var/lib/skein'

/**
 * Where a client looks for a daemon, and a daemon of root with the default data directory
 * listens.
 */
export const SOCKET_PATH_DEFAULT = '/run/skein/skein.sock'

/** The socket's name where it is in the data directory. */
export const SOCKET_NAME = 'skein.sock'
