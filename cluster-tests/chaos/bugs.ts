/** Bugs that `self-test.ts` builds into Skein, to show that the chaos test detects them. */
import type { SourceEdit } from '../../scripts/bundle.ts'

export interface Bug {
  readonly edit: SourceEdit
  /** Seeds that trigger the bug early. They are tried in order, because placement varies. */
  readonly seeds: readonly number[]
  /** The expected report of the chaos test. */
  readonly violation: RegExp
}

export const BUGS: Readonly<Record<string, Bug>> = {
  /** A container that exits on a full disk is never restarted, and still counts as running. */
  'lost-runner': {
    edit: {
      path: 'src/agent/task-runner.ts',
      find: /this\.#attempt\.run\(\)/,
      replacement: '$&.finally(() => this.#progress.save().catch(() => this.#until(() => false)))',
    },
    seeds: [11, 4, 8],
    violation: /violated: (?:status tells the truth|the swarm converges).*has no process/s,
  },
  /** The leader gives away a `single` slot without waiting for its lease to expire. */
  'early-lease': {
    edit: {
      path: 'src/control/leases/lease-granter.ts',
      find: /durationMs \* \(1 \+ DRIFT_FRACTION\) \+ MARGIN_MS/,
      replacement: '0',
    },
    seeds: [7, 8, 9],
    violation: /violated: "single" never overlaps/,
  },
  /** A database fails over to older data, and `status` does not report it. */
  'silent-failover': {
    edit: {
      path: 'src/api/problems/status-report.ts',
      find: /\.\.\.serviceProblems\.filter\(concernsData\),\n.*/,
      replacement: '...serviceProblems.filter(({ Kind }) => !/-(moved|diverged)$/.test(Kind)),',
    },
    seeds: [11, 4, 1],
    violation: /violated: status tells the truth.*has lost data/s,
  },
}
