/** The options of `skein daemon`; `daemon/daemon.ts` builds the node from them. */

import type { RuntimeOptions } from '../runtime/classes/runtime-definition.ts'
import type { TpmOptions } from '../cluster/tpm/tpm.ts'
import type { AddressPool } from '../network/local/local-network.ts'
import type { GenericResource } from '../store/specs/generic-resources.ts'
import type { NetworkRate } from '../image/peers/image-rates.ts'
import type {
  DashboardPortOptions,
  ListenAddress,
  MetricsPortOptions,
} from '../http/port-settings.ts'

export const LOG_LEVELS = ['debug', 'info', 'warn', 'error'] as const

/**
 * Load balancer drivers. `auto` picks the best driver that the kernel supports and that passes its
 * probe.
 */
export const BALANCERS = ['auto', 'ipvs', 'nftables', 'userspace'] as const

/** Levels of task isolation from the host, strongest first. */
export const ISOLATION_LEVELS = ['container', 'chroot', 'copy'] as const

/** The daemon's parsed options. */
export interface DaemonOptions {
  readonly dataDirectory: string
  /** The `host:port` to accept peer connections on. */
  readonly listenAddress: string
  /**
   * The `host[:port]` at which peers reach this node. If empty, derived from the listen address.
   */
  readonly advertiseAddress: string
  /** Whether to take part in node discovery on the local network. Defaults to true. */
  readonly discovery?: boolean
  /** `host[:port]` addresses to try when none of the known nodes can be reached. */
  readonly seeds?: readonly string[]
  /** File with a worker's token, with which the node joins a swarm by itself. */
  readonly joinTokenFile?: string | undefined
  /** Path of the API's Unix socket. */
  readonly socketPath: string
  /**
   * Whether to also create a symlink to the socket at Docker's socket path, if Docker is not
   * installed.
   */
  readonly dockerSocket?: boolean
  readonly logLevel: (typeof LOG_LEVELS)[number]
  /** The name that the swarm shows for this node. If empty, the machine's hostname is used. */
  readonly hostname: string
  /**
   * The preferred load balancer driver. If it is unavailable, the next best is used. Defaults to
   * `auto`.
   */
  readonly balancer?: (typeof BALANCERS)[number]
  /**
   * Minimum isolation level. Tasks are rejected if it is unavailable. See `choose-executor.ts` for
   * the default.
   */
  readonly isolation?: (typeof ISOLATION_LEVELS)[number] | undefined
  /** The runtimes besides the built-in one. */
  readonly runtimes?: RuntimeOptions
  /** Stops container processes from gaining privileges (setuid) unless their service allows it. */
  readonly noNewPrivileges?: boolean
  /** Resources that the node offers besides CPU and memory. */
  readonly genericResources?: readonly GenericResource[]
  /** File containing this manager's unlock key. */
  readonly unlockKeyFile?: string | undefined
  /** The TPM to which this manager seals its unlock key. Disabled if undefined. */
  readonly unlockTpm?: TpmOptions | undefined
  /** Registries that may be contacted without TLS, as `host` or `host:port`. */
  readonly insecureRegistries?: readonly string[]
  /** The ranges from which node-local networks get their subnets. Empty selects the defaults. */
  readonly addressPools?: readonly AddressPool[]
  /** URLs of mirrors to try before Docker Hub. */
  readonly registryMirrors?: readonly string[]
  /** Stops the node from asking registries and mirrors on its own. */
  readonly offline?: boolean
  /** Loopback address at which other engines can push and pull images. Disabled if undefined. */
  readonly registryListen?: (ListenAddress & { readonly host: string }) | undefined
  /** Bandwidth limits for image transfers. */
  readonly imageRates?: readonly NetworkRate[]
  /** The TCP port for metrics and health checks. Disabled if undefined. */
  readonly metricsPort?: MetricsPortOptions | undefined
  /** The HTTPS port for the dashboard. Disabled if undefined. */
  readonly uiPort?: DashboardPortOptions | undefined
  /** Whether to keep a day of resource usage in memory. Defaults to true. */
  readonly statsHistory?: boolean
  /** `text` writes short human-readable lines; `json` writes one object per line. */
  readonly logFormat: 'text' | 'json'
  /** Describes the settings that have no effect, such as a misspelt variable. */
  readonly warnings?: readonly string[]
}

/** The default listen address: Docker Swarm's port, on all addresses. */
export const LISTEN_ADDRESS_DEFAULT = '0.0.0.0:2377'

/** The conventional address of a local registry. */
export const REGISTRY_LISTEN_DEFAULT = '127.0.0.1:5000'

/** Default data directory of a daemon that runs as root. */
export const DATA_DIRECTORY_DEFAULT = '/var/lib/skein'

/** The token file of a daemon that uses the default data directory, if it exists at the start. */
export const JOIN_TOKEN_FILE_DEFAULT = '/etc/skein/join-token'

/** Name of the socket when it is inside the data directory. */
export const SOCKET_NAME = 'skein.sock'
