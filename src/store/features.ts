/**
 * The features that a swarm may use, which depend on its format (`format.ts`). Code elsewhere asks
 * for a feature by name, as in `features(store).jobs`, and never compares format numbers. The code
 * that raises the format and serves older releases in the meantime is in `cluster/upgrade/`.
 *
 * Never change the number of a released feature: replicas also use this table to apply old log
 * entries, and must reach the same state as the release that wrote them.
 */
import { LATEST_FORMAT, formatOf, releaseOf, type FormatSource } from './format.ts'

/** The first format that has each feature. */
const FIRST_FORMATS = {
  /** Standalone containers can attach to the swarm's networks. */
  attachableNetworks: 2,
  /** Transactions record who requested them, and the store keeps audit events. */
  auditEvents: 2,
  /** The store has a table of configs. */
  configs: 2,
  /** A new task records the swarm's default log driver if its service names none. */
  defaultLogDriver: 2,
  /** A network can be removed while its last tasks are still stopping. */
  deferredNetworkRemoval: 2,
  /** Networks can be encrypted. Older nodes would send their traffic in clear text. */
  encryptedNetworks: 2,
  /** The scheduler reserves generic resources for tasks. */
  genericResources: 2,
  /** The store records which nodes should keep a copy of an image, and which ones have it. */
  imageCopies: 2,
  /** Managers define what image names refer to. */
  imageNames: 2,
  /**
   * Specs list an image's platforms in a separate field. Older leaders only read them from
   * `Placement`.
   */
  imagePlatforms: 2,
  /** A task that was interrupted by its node does not count as a restart attempt. */
  interruptions: 2,
  /** Leaders can run replicated and global jobs. */
  jobs: 2,
  /** Nodes can fetch unpacked layers from each other. Older nodes only request blobs. */
  layerTransfer: 2,
  /**
   * The log holds a copy of the data key for each manager, so the key can be rotated. Without this
   * feature, the key is kept in a file.
   */
  managerKeys: 2,
  /**
   * Every manager can present its certificate, so a member without a certificate may not become
   * leader.
   */
  managerProofs: 2,
  /** A node answers echo requests and accepts packets that arrive through the mesh. */
  meshPackets: 2,
  /** The ingress network that the swarm was created with can be removed. */
  removableIngress: 2,
  /** The leader limits what workers may report. Older workers do not know the limits. */
  reportLimits: 2,
  /** Tasks record when their predecessors ended, so a restart policy's window applies. */
  restartWindow: 2,
  /** A worker is only served the images that its tasks and its assigned copies require. */
  restrictedImageAccess: 2,
  /** Environment variables, volume options and registry credentials are encrypted in the log. */
  sealedSpecs: 2,
  /** The store has a table of secrets. */
  secrets: 2,
  /** A metered worker can receive the log through another node at its site. */
  siteRelay: 2,
  /** Objects have a spec version, which changes only when the spec changes. */
  specVersions: 2,
  /** Volumes can have driver options. Older nodes would write to a plain directory instead. */
  volumeOptions: 2,
  /** The store has the webhooks that receive alerts, and the state of each alert. */
  alerts: 3,
  /** Each audit event names its predecessor, so that a reader notices dropped events. */
  auditLinks: 3,
  /** Leaders scale services by their load. Older leaders would ignore the label. */
  autoscaling: 3,
  /** The store records which bundles have been applied. */
  bundles: 3,
  /**
   * Tasks of 32-bit images are scheduled on 64-bit nodes. Older nodes cannot run 386 images, and an
   * older leader would stop such tasks of a global service.
   */
  compatiblePlatforms: 3,
  /**
   * Services can take images with short names from Docker Hub, and the store records which names
   * are the swarm's own.
   */
  hubNames: 3,
  /** Services can have SPIFFE identities. Older nodes would start their tasks without one. */
  identities: 3,
  /** The swarm can be set offline. Older nodes would still pull images. */
  offlineSetting: 3,
  /** Tasks can have a partition contract. Older nodes would keep them running without a lease. */
  partitionContracts: 3,
  /** The store has a policy. Older nodes would not enforce it. */
  policy: 3,
  /** Ports can be published on one address. Older nodes would open them on all addresses. */
  portAddresses: 3,
  /** Leaders move replicas to even out a service. Older leaders would ignore the request. */
  rebalancing: 3,
  /** The store has the rollout of a release of Skein. */
  releaseRollouts: 3,
  /** A restored service can wait for its volumes. Older leaders would start it immediately. */
  restoreHold: 3,
  /** Secrets and configs can have versions. Older managers would refuse to roll back. */
  rotation: 3,
  /** Tasks can have a runtime, devices or a user namespace. Older nodes would ignore them. */
  runOptions: 3,
  /** Jobs can have a schedule. Older leaders would run them immediately, and only once. */
  scheduledJobs: 3,
  /** The store records which node has each slot's volumes, and tasks can be pinned to that node. */
  slotVolumes: 3,
  /** A snapshot holds each distinct task template only once. */
  snapshotTemplates: 3,
  /** Workers keep links to only a few other workers. Older nodes expect a link to everyone. */
  sparseMesh: 3,
  /** Services can set their swap limit and swappiness. Older nodes allow no swap. */
  swapLimits: 3,
  /** A log entry holds the fields that consecutive tasks have in common only once. */
  taskRuns: 3,
  /** A tmpfs can have mount options other than `exec` and `noexec`. Older nodes reject them. */
  tmpfsOptions: 3,
  /** The store has a TUF repository of signed images. */
  trust: 3,
  /** Leaders copy and move the volumes of services. Older leaders would ignore the labels. */
  volumeMoves: 3,
  /** A change during an unfinished update can keep the previous spec. Older nodes replace it. */
  amendedUpdates: 4,
  /** A rotated secret or config records which of its versions was last deployed. */
  deployedVersions: 4,
  /** A service's devices can have CDI names. Older managers would drop all of its devices. */
  cdiDevices: 4,
  /** Webhooks can have the types `discord` and `teams`. Older nodes reject them. */
  chatWebhooks: 4,
  /** Leaders replace managers that stay down. Older leaders would ignore the setting. */
  managerRepair: 4,
  /** Tasks can have CPU shares or their node's namespaces. Older nodes would ignore them. */
  kernelOptions: 4,
  /** A manager can ask a node whether it could run a task. This depends only on that node. */
  nodeChecks: 4,
  /** The store records which nodes have just returned, and which tasks have missed an update. */
  returningNodes: 4,
  /** Updates prepare a task before the old one stops. Older nodes would let the two overlap. */
  handovers: 4,
  /** Nodes report the ID and generation of their volumes, and tasks wait for the right data. */
  volumeIdentities: 4,
  /** A slot may have a standby. An older node would start it immediately. */
  standbys: 4,
  /** Nodes back up volumes and the swarm's state on a schedule. Older ones ignore the labels. */
  scheduledBackups: 4,
  /** Scheduled runs wait for their dependencies. Older nodes cannot confirm that a task runs. */
  jobDependencies: 4,
  /** A bundle's record shows that its stack has not been fully deployed. */
  incompleteBundles: 4,
  /** A node reports an unclean restart until its alert has begun. An older leader ignores it. */
  restartAlerts: 4,
  /** Nodes apply the end time of a request for logs. Older ones ignore it. */
  logRanges: 4,
  /** Nodes obey the log driver `journald`. Older ones only keep the log. */
  journald: 4,
  /** A service can have replicas at each site. Older leaders would place them anywhere. */
  siteReplicas: 4,
  /** Traffic can be kept within a site. Older nodes would balance it across all sites. */
  siteLocality: 4,
  /** Templates can read node labels. Older nodes would fail to start such a task. */
  nodeLabelTemplates: 4,
  /** An update can begin with canaries. Older leaders would update every task. */
  canaries: 4,
  /** The store has the channels of bundles that the swarm follows. */
  channels: 4,
  /** The store has join tokens that give a node labels. Older managers do not accept them. */
  labelledTokens: 4,
  /** Nodes report the external volumes of Compose files, and tasks wait for those reports. */
  requiredVolumes: 5,
  /** The store records which secrets each node has been able to read. */
  exposures: 5,
  /** A standby's node has its slot's backup too. An older node would try to run it. */
  standbyBackups: 5,
  /** The leader can ask a standby to take over. An older node would never answer. */
  requestedTakeovers: 5,
  /** The store has the deployments of stacks, which the leader carries out. */
  deployments: 5,
  /** Tasks can have fixed addresses, a bridge with a subnet, or another task's network stack. */
  singleHost: 5,
  /** Nodes do not report a pair's routine copies. Older leaders take every report as exact. */
  laggingReports: 5,
  /** The store has keys that can deploy given stacks. Older leaders would not restrict them. */
  deployKeys: 5,
  /** Nodes report debug sessions to the audit log. Older nodes reject such a report. */
  debugSessions: 5,
} as const

export type Feature = keyof typeof FIRST_FORMATS

export type Features = Readonly<Record<Feature, boolean>>

function buildFeatures(format: number): Features {
  const entries = Object.entries(FIRST_FORMATS).map(([name, first]) => [name, format >= first])
  return Object.freeze(Object.fromEntries(entries) as Features)
}

/** The features of each format. They are computed once because hot paths look them up. */
const FEATURES_BY_FORMAT = Array.from({ length: LATEST_FORMAT + 1 }, (_, format) =>
  buildFeatures(format),
)

/** The features of a log entry's format, or of the newest format that a peer reads. */
export function featuresAt(format: number): Features {
  return FEATURES_BY_FORMAT[format] ?? buildFeatures(format)
}

/** The features that the swarm may use at the moment. */
export function features(store: FormatSource): Features {
  return featuresAt(formatOf(store))
}

/** The first format with `feature`, for a table's `since` or a proposal's `minimumFormat`. */
export function requiredFormat(feature: Feature): number {
  return FIRST_FORMATS[feature]
}

/** The oldest release that supports `feature`, for messages. */
export function requiredRelease(feature: Feature): string {
  return releaseOf(requiredFormat(feature))
}

/** The release that introduced the last format without `feature`, for messages. */
export function releaseWithout(feature: Feature): string {
  return releaseOf(requiredFormat(feature) - 1)
}
