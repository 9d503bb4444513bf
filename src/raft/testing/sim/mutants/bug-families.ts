/**
 * Families of bugs found in other Raft implementations, under the names that raft-ts uses in its
 * comments and tests. Each description says what went wrong and where.
 * `docs/internals/raft-bug-families.md` lists them with the tests that detect each one.
 */
export const BUG_FAMILIES = {
  'returning-member':
    'a member that was isolated, removed or demoted returns with a higher term and deposes a ' +
    'healthy leader (hashicorp/raft 411, 524)',
  'pre-vote-lock':
    'members using pre-vote reject each other forever, because each still trusts a leader or ' +
    'never learns of the higher term (etcd-io/etcd 8334, raft-rs 84)',
  'partial-partition':
    'a leader that reaches only one voter prevents it from joining the connected majority ' +
    '(openraft 2080)',
  'erased-vote':
    'stepping down within a term erases the vote, allowing two leaders (hazelcast 16643, ' +
    'camunda 1068)',
  'torn-vote':
    'term and vote are stored in separate writes, or not at all, and a crash separates them',
  'repeated-request':
    'a candidate that repeats its request is denied the vote it already has (nebula 2419)',
  'unaware-voter':
    'a learner that has not yet learnt of its promotion does not vote (etcd-io/etcd 10998)',
  'slow-back-off':
    'a leader backs off one entry at a time through a long divergent tail (raft-rs 367)',
  'stuck-follower':
    'replication to a follower stalls because its window was lost, its entries were compacted or a ' +
    'snapshot failed silently (etcd-io/etcd 2918, 10308, 14633, dgraph 2707)',
  'unbounded-window':
    'too much is in flight to one member, and latency grows under load (hashicorp/raft 541)',
  'early-commit':
    'an entry is committed too early: one from an earlier term by counting replicas ' +
    '(Raft, figure 8), or one that the leader has not confirmed',
  'stale-write-ack':
    'a completed write is credited to the entries that have since replaced the ones it wrote ' +
    '(canonical/raft 355, 356, 450, 471, 478, goraft 168)',
  'failed-write': 'a member continues after a failed disk write, with a wrong view of its log',
  'conflicting-log':
    'a snapshot is installed but a log with a different term at its index is kept ' +
    '(hashicorp/raft 697, 704, openraft 559, 561, camunda 10463)',
  'snapshot-race':
    'a snapshot races with appends, a newer log or a newer snapshot: state regresses or transfers ' +
    'never finish (akka-entity-replication 134, NuRaft 118)',
  'log-gap':
    'the log is compacted beyond the snapshot that should replace it, or is not recognised after a ' +
    'restart (hashicorp/raft 85, 86)',
  'wrong-result':
    'clients are wrongly told that a call did or did not take effect (redisraft 17, ' +
    '18, 19, 28, 43, 44)',
  'overlapping-changes':
    'a membership change starts before an earlier one has settled, allowing two majorities with no ' +
    'common member (raft-dev 2015, copycat 23, braft 182, openraft 2051)',
  'joint-configuration':
    'a joint configuration is left too early, by only one half, or never (camunda 60086, NuRaft 67)',
  'unapplied-change':
    'a member campaigns in a configuration that it knows to be outdated, or voters never learn that ' +
    'they are voters (etcd-io/etcd 12359)',
  'old-quorum':
    'a quorum is counted over too few members, such as those from before a change (openraft 364)',
  'early-read': 'a new leader serves reads before it knows what is committed (etcd-io/etcd 7331)',
  'reused-read-id':
    'a late response to one read confirms a later read with the same number (etcd-io/etcd 20418)',
  'long-lease':
    'a lease outlives a transfer, a pause or a clock change (etcd-io/etcd 12704, sofa-jraft 25, ' +
    '34, openraft 1747, 1749)',
  'lone-voter':
    'after a restart, a sole voter serves reads that miss writes it had acknowledged ' +
    '(etcd-io/raft 105)',
  'endless-transfer':
    'a failed leadership transfer never ends, which blocks all writes (hashicorp/raft 493, 696)',
  'early-transfer':
    'a transfer target is told to campaign although it lacks entries (hashicorp/raft 487, 581, ' +
    'redpanda 2606)',
  'unsynced-ack':
    'a vote or an acknowledgement is sent before the state behind it is on disk (etcd-io/etcd 14143, ' +
    '14370)',
  'silent-loss': 'LevelDB silently drops damaged or unsynced records (google/leveldb 193, 251)',
} as const

/** The name of a family. */
export type BugFamily = keyof typeof BUG_FAMILIES

const ORDER = Object.keys(BUG_FAMILIES)

/** Sorts by the order of the families above. */
export function byFamily(a: { readonly family: BugFamily }, b: typeof a): number {
  return ORDER.indexOf(a.family) - ORDER.indexOf(b.family)
}
