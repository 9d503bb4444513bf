/**
 * Families of bugs that other implementations of Raft had, by the names that comments and tests of
 * raft-ts call them: what went wrong, and where. `docs/internals/raft-bug-families.md` shows them
 * with the tests that notice each.
 */
export const BUG_FAMILIES = {
  'returning-member':
    'a member that was cut off, removed or demoted comes back with a higher term and deposes a ' +
    'healthy leader (hashicorp/raft 411, 524)',
  'pre-vote-lock':
    'members with pre-vote refuse each other for ever, since each still counts on a leader or ' +
    'does not learn of the higher term (etcd-io/etcd 8334, raft-rs 84)',
  'partial-partition':
    'a leader that reaches only one voter keeps that one from joining the connected majority ' +
    '(openraft 2080)',
  'erased-vote':
    'a vote is forgotten by stepping down within its term: two leaders (hazelcast 16643, ' +
    'camunda 1068)',
  'torn-vote':
    'term and vote are stored in two writes, or not stored at all, and a crash parts them',
  'repeated-request': 'a candidate that asks again is refused the vote that it has (nebula 2419)',
  'unaware-voter':
    'a learner that was promoted and does not know it yet does not vote (etcd-io/etcd 10998)',
  'slow-back-off': 'a leader goes back entry by entry through a long divergent tail (raft-rs 367)',
  'stuck-follower':
    'nothing more is sent to a follower: its window was lost, its entries are compacted, or a ' +
    'snapshot failed unseen (etcd-io/etcd 2918, 10308, 14633, dgraph 2707)',
  'unbounded-window':
    'too much is on its way to one member, and latency grows under load (hashicorp/raft 541)',
  'early-commit':
    'an entry counts as committed before that is certain: one of an earlier term by counting ' +
    '(Raft, figure 8), or one that the leader has not confirmed',
  'overtaken-write':
    'a finished write is taken for that of entries which have replaced what it wrote ' +
    '(canonical/raft 355, 356, 450, 471, 478, goraft 168)',
  'failed-write': 'a member goes on after its disk refused a write, with a wrong idea of its log',
  'other-log':
    'a snapshot is installed over a log with another term at its place, which is kept ' +
    '(hashicorp/raft 697, 704, openraft 559, 561, camunda 10463)',
  'snapshot-race':
    'a snapshot meets appends, a newer log or a newer snapshot: state goes back, or transfers ' +
    'never end (akka-entity-replication 134, NuRaft 118)',
  'lost-beginning':
    'the log is compacted beyond the snapshot that would replace it, or not recognised after a ' +
    'restart (hashicorp/raft 85, 86)',
  'wrong-answer':
    'clients are told that something took effect, or none, when that is not so (redisraft 17, ' +
    '18, 19, 28, 43, 44)',
  'overlapping-changes':
    'a change of membership begins before an earlier one is settled: two majorities without a ' +
    'common member (raft-dev 2015, copycat 23, braft 182, openraft 2051)',
  'joint-configuration':
    'a joint configuration is left too early, by one half alone, or never (camunda 60086, NuRaft 67)',
  'unapplied-change':
    'a member campaigns in a configuration that it knows to be past, or voters never learn that ' +
    'they are (etcd-io/etcd 12359)',
  'old-quorum':
    'a quorum is counted with too few members, such as those from before a change (openraft 364)',
  'early-read': 'a new leader answers reads before it knows what is committed (etcd-io/etcd 7331)',
  'reused-read-number':
    'a late answer to one question confirms a later one of the same number (etcd-io/etcd 20418)',
  'long-lease':
    'a lease outlives a transfer, a stopped process or a clock (etcd-io/etcd 12704, sofa-jraft 25, ' +
    '34, openraft 1747, 1749)',
  'lone-voter':
    'an only voter answers reads after a restart from before what it had acknowledged ' +
    '(etcd-io/raft 105)',
  'endless-transfer':
    'a transfer of leadership that failed goes on for ever: no more writes (hashicorp/raft 493, 696)',
  'early-transfer':
    'the target of a transfer is told to campaign though it lacks entries (hashicorp/raft 487, 581, ' +
    'redpanda 2606)',
  'unsynced-promise':
    'a vote or an acknowledgement leaves before what it promises is on disk (etcd-io/etcd 14143, ' +
    '14370)',
  'silent-loss':
    'LevelDB drops damaged or unsynced records without a word (google/leveldb 193, 251)',
} as const

/** The name of a family. */
export type BugFamily = keyof typeof BUG_FAMILIES

const ORDER = Object.keys(BUG_FAMILIES)

/** Compares by the order of the list above. */
export function byFamily(a: { readonly family: BugFamily }, b: typeof a): number {
  return ORDER.indexOf(a.family) - ORDER.indexOf(b.family)
}
