/**
 * The core's kinds of problem. Kinds are part of the API, alerts and metric labels, so they never
 * change. Each comment says "what it means → what to do", for `docs/reference/problems.md`.
 */
export const PROBLEM_KINDS = [
  // The node that you asked is locked, has an error, or is not in a swarm. → Run `skein info` on it
  // to see the cause.
  'node-error',
  // This manager cannot reach a majority of the managers. Services keep running, but the swarm
  // accepts no changes. → Bring the managers back, or force a new cluster.
  'quorum-lost',
  // Losing one more manager will lose the quorum. This is intended while all managers are up. →
  // Bring the managers back, or promote nodes until there are three.
  'quorum-at-risk',
  // The managers are electing a leader, or this worker cannot reach it. → If it lasts for more than
  // a few seconds, check the network and the managers' logs.
  'no-leader',
  // The swarm replaces lost managers by itself, but has too few candidates. → Label another node
  // with `skein.manager=candidate`, or bring a candidate back.
  'no-manager-candidate',
  // The swarm has demoted a manager that is down. This is always intended. → Bring the machine
  // back, or revoke it if it is gone, because it still holds a manager's keys.
  'manager-replaced',
  // No node of a site is reachable. This replaces the problems that the outage causes. → Check the
  // site's uplink and power.
  'site-offline',
  // No node of a site responds, but none is marked as down yet. This causes no webhook alert. → If
  // it lasts, check this manager's network.
  'site-unconfirmed',
  // The node's clock is more than 10 seconds from those of the other nodes. → Synchronise the
  // clocks.
  'clock-skew',
  // The node's clock shows an earlier time than the node has already seen. → Set the clock. If it
  // is right, delete `time-floor` in the data directory and restart the daemon.
  'clock-behind',
  // The leader has marked the node as down, or has not heard from a new node yet. → Check the
  // machine, its daemon and its network. Remove the node if it will not return.
  'node-down',
  // Two machines run as this node, because its disk was cloned. → Run `skein swarm leave --force`
  // on the one whose `skein info` shows an error, or else on the clone.
  'node-cloned',
  // A ready node is unreachable, is catching up, or did not answer `status --check`. This causes no
  // webhook alert. → If it lasts, check the node's network, disk and log.
  'node-unconfirmed',
  // The node cannot run containers, or one of its runtimes does not work. → Run `skein doctor` on
  // the node. It tests its runtimes again by itself.
  'node-refuses-tasks',
  // The node is drained or paused. This is always intended. → Run `skein node update --availability
  // active NODE` when it should take tasks again.
  'node-unavailable',
  // The node lacks something that a service needs, such as memory limits. It still runs the tasks.
  // → Follow the advice, or keep the service off the node with a constraint.
  'node-limited',
  // Part of the node has failed, such as a published port that another program has taken. → Fix the
  // cause that the problem quotes. The node retries nearly all such failures.
  'node-degraded',
  // Background work on the node, such as starting scheduled jobs, keeps failing. → Fix the quoted
  // cause. If the log says `a loop failed unexpectedly`, report a bug.
  'loop-failing',
  // The file system of the node's data directory is running out of space or inodes. On most disks,
  // this means less than 10% or 5 GiB free, whichever is smaller. → Free some space before it fills
  // up, because a node with a full disk cannot start tasks.
  'disk-nearly-full',
  // A manager with `--unlock-tpm` cannot seal or unseal its key. → Run `skein doctor` on the node,
  // and have the unlock key ready before it restarts.
  'tpm-unlock-failing',
  // A SPIFFE certificate of the node's tasks is missing, has expired or is no longer trusted. →
  // Check the node's link to the managers, its clock and theirs.
  'identity-invalid',
  // At most one live node has a service's image, and no registry can supply it. → Start or add a
  // node, or free space on one. If no node has the image, load it again.
  'last-image-copy',
  // A task is waiting because its node has lost its data, or has left the swarm with it. → Bring
  // the node or its disk back, or choose other data.
  'volume-missing',
  // A task has started without its latest data, or a copy has set a volume aside. → Recover what
  // you need, and then run `skein service accept-volumes SERVICE`.
  'volume-moved',
  // Another node has writes that the service's volume lacks. → Switch to that node's data, or run
  // `skein service accept-volumes SERVICE`.
  'volume-diverged',
  // Services that mount the same volume have it on different nodes, so they see different files. →
  // Bring them together on one node, or accept the split.
  'volume-split',
  // A node has a site's data, but no longer belongs to that site. → Restore the node's `skein.site`
  // label, or remove the volume.
  'volume-off-site',
  // No node can take a volume that must move, or its copy fails. → Fix the cause, or make the
  // drained node active again.
  'volume-move-stuck',
  // A scheduled copy has failed, is overdue, or has no node to go to. → Fix the cause. The copy is
  // retried automatically.
  'volume-copy-failing',
  // A replica should have a standby, but has none. → Add a suitable node to the site. `skein
  // explain SERVICE` shows what each node lacks.
  'standby-missing',
  // A standby is still preparing, cannot take over, or does not answer. → Wait for its first copy,
  // or fix the cause that the problem quotes.
  'standby-unready',
  // Copies to a standby are failing or overdue. → Check the network and both disks. The copy is
  // retried automatically.
  'standby-copy-failing',
  // A former primary has set aside writes that the new one lacks. → Recover what you need, and then
  // remove the kept volume or run `skein service accept-volumes SERVICE`.
  'standby-data-kept',
  // A node has removed a kept volume to make room for a copy or a backup. → If you need those
  // writes, restore the snapshot that the problem names, if there is one.
  'standby-data-removed',
  // A standby has taken over without a final copy, so the latest writes may be missing. → Bring the
  // other node back. Then recover what you need, or switch to its data.
  'standby-rollback',
  // The primary is lost, and the standby's copy is long overdue, so the takeover is delayed. →
  // Bring the primary back. `skein task take-over` ends the wait, and `skein task hold` prevents
  // the takeover.
  'standby-copy-old',
  // An operator has stopped a task with `skein task hold`. → Run `skein task release SERVICE` on
  // its node.
  'task-held',
  // The service was restored from a backup without its volumes. → Restore the data, and then run
  // `skein service resume SERVICE`.
  'service-held',
  // An update's tasks have failed, so it has paused or was rolled back. → Deploy a fix. To undo a
  // paused update, run `skein service rollback SERVICE`. To accept an automatic rollback, run
  // `skein service update SERVICE` without options.
  'rollout-failed',
  // Some nodes lack an update. This is intended unless one is down, or a site awaits a dependency.
  // → Bring the node back, or fix the dependency.
  'update-outstanding',
  // An update's canary is offline, or no task is on a node that matches `skein.update.first`. →
  // Bring the nodes back, correct the label, or run `skein service promote --force SERVICE`.
  'canary-blocked',
  // A job's task has failed and will not be restarted, or a scheduled run has timed out. → Read
  // `skein logs SERVICE`, and then run `skein service run SERVICE`.
  'job-failed',
  // A replica has crashed twice in a row, each time within 5 minutes of starting. This ends once a
  // task has stayed up for 30 seconds, and twice as long as those two. → Read `skein logs SERVICE`.
  'crash-loop',
  // Fewer tasks run than desired. This happens briefly whenever a service starts or is updated. →
  // If it lasts, run `skein explain SERVICE`.
  'replicas-missing',
  // A task has an error, such as a closed target port, or a job's task is waiting or being retried.
  // → Run `skein service ps --no-trunc SERVICE`.
  'task-problem',
  // A port is published only on addresses that no live node has. → Give a node the address, or
  // publish the port on another one.
  'port-unserved',
  // Automatic rebalancing has paused because the moved tasks failed. → Fix the cause, and then run
  // `skein service rebalance SERVICE`.
  'rebalance-paused',
  // A scheduled job is held up by a wrong clock, a dependency, or a run that does not end. → Set
  // the leader's clock, fix the dependency, or set `skein.schedule.timeout`.
  'schedule-blocked',
  // An error keeps the daemon from checking for some kinds of problem. It still reports the others.
  // → Restart the daemon. If the check still fails, report a bug.
  'check-failing',
] as const

export type ProblemKind = (typeof PROBLEM_KINDS)[number]
