/** Timeouts and limits for swarm membership. */

/**
 * Overall timeout for a proposal, including retries. When it expires, the proposal fails with
 * TIMED_OUT or NO_LEADER.
 */
export const PROPOSE_TIMEOUT_MS = 8_000

/** Delay before a proposal is retried after a leader change. */
export const PROPOSE_RETRY_MS = 25

/** Timeout for one attempt, so that a leader that cannot commit does not block the caller. */
export const PROPOSE_ATTEMPT_TIMEOUT_MS = 4_000

/** How long `swarm init` waits for this node to be elected. */
export const INIT_TIMEOUT_MS = 20_000

/**
 * How long `swarm join` waits for the replica to catch up. After that, the node stays joined and
 * continues to catch up in the background.
 */
export const JOIN_CATCH_UP_TIMEOUT_MS = 20_000

/**
 * Upper limit to which the catch-up timeout is extended while data keeps arriving. On a slow link,
 * one message may take minutes.
 */
export const JOIN_SLOW_LINK_TIMEOUT_MS = 1_200_000

/** How long `swarm leave` waits for the leader's reply. The node leaves even without one. */
export const LEAVE_NOTICE_TIMEOUT_MS = 4_000

/**
 * Delay before the leader retries a failed membership change. Also the maximum interval between
 * checks of whether a node that is waiting for promotion has caught up.
 */
export const ROLE_RETRY_MS = 500

/** Initial delay before a pending role change is checked again. Doubles up to `ROLE_RETRY_MS`. */
export const ROLE_RETRY_MIN_MS = 25

/**
 * Maximum lag, in log entries, at which a learner is promoted. Some lag is allowed because a busy
 * leader always has entries in flight.
 */
export const PROMOTION_BEHIND_MAX = 100

/** Bounds of the randomised backoff before the leader retries raising the swarm's format. */
export const FORMAT_RETRY_MIN_MS = 500
export const FORMAT_RETRY_MAX_MS = 30_000

/** Bounds of the randomised backoff before the leader retries sealing secrets with new keys. */
export const RESEAL_RETRY_MIN_MS = 100
export const RESEAL_RETRY_MAX_MS = 10_000

/** Timeout for one membership change. */
export const ROLE_CHANGE_TIMEOUT_MS = 10_000

/**
 * Bounds of the randomised backoff before a failed member tries to restart. The range of the delay
 * doubles with each failure, because the cause often clears at once but can also last for hours.
 * While it lasts, each attempt reads at most a few files, or the whole log if the failure is in
 * reading the log.
 */
export const RESUME_BACKOFF_MIN_MS = 500
export const RESUME_BACKOFF_MAX_MS = 30_000

/** A member that has run for this long is considered to have recovered from its last failure. */
export const RESUME_STABLE_MS = 60_000

/**
 * How long a node whose Raft instance has failed tries to report the cause to the managers before
 * it disconnects. The managers may be waiting for the node during that time.
 */
export const OUTAGE_NOTICE_TIMEOUT_MS = 250

/** Timeout for sending the stop notice on a clean shutdown. Connections are drained in parallel. */
export const STOP_NOTICE_TIMEOUT_MS = 1_000

/**
 * Timeout for fetching the certificate of a leader that is not known to be a manager, and the delay
 * before requesting it again. It equals the election timeout, so a newly promoted manager is
 * delayed by at most one election timeout.
 */
export const CERTIFICATE_TIMEOUT_MS = 1_000

/**
 * Bounds of the randomised backoff before a node that cannot reach a manager checks whether it has
 * been removed.
 */
export const REMOVAL_CHECK_MIN_MS = 1_000
export const REMOVAL_CHECK_MAX_MS = 60_000

/** Default prefix length of a node's container subnet. It allows 253 tasks per node. */
export const SUBNET_SIZE_DEFAULT = 24
/**
 * Interval between the leader's heartbeats to a manager, in Raft ticks (100 ms). Five per election
 * timeout are enough: TCP retransmits lost packets, and each heartbeat costs bandwidth and CPU.
 */
export const HEARTBEAT_TICKS = 2
/**
 * Interval between the leader's heartbeats to a worker, in Raft ticks (100 ms). With hundreds of
 * workers, these make up most of an idle leader's messages. Two heartbeats can be late before a
 * worker concludes that there is no leader.
 */
export const WORKER_HEARTBEAT_TICKS = 4
