/** Builds the reference of problems from the comments on the declared kinds. */
import { PROBLEM_KINDS } from '../../src/api/problems/problem-kinds.ts'
import { problemSeverity } from '../../src/api/problems/severity.ts'
import * as features from '../../src/daemon/features.ts'
import { code, codeBlock, contents, joinBlocks, notice } from './markdown.ts'
import { commentText, readSources } from './source-comments.ts'

const DECLARATIONS = ['src/api/problems/problem-kinds.ts', 'src/features/*/feature.ts']
const COMMENTED_KIND = /((?:^ *\/\/ .*\n)+) *'([a-z-]+)',$/gm

/** Each category's title, its kinds, and the pages that explain them. The first match counts. */
const CATEGORIES: readonly (readonly [title: string, kinds: RegExp, pages: string])[] = [
  [
    'Managers',
    /^quorum-|^no-leader$|manager/,
    '[Nodes and quorum](../concepts/nodes-and-quorum.md) and [Recover from a lost quorum](../guides/troubleshooting.md#recover-from-a-lost-quorum)',
  ],
  [
    'Nodes',
    /^(node|clock|disk|tpm|loop|check)-|^unclean-restart$/,
    '[Troubleshoot](../guides/troubleshooting.md) and [Nodes](nodes.md)',
  ],
  [
    'Sites and networks',
    /^(site|floating-ip|port)-/,
    '[Sites](sites.md) and [Networking](networking.md)',
  ],
  [
    'Services and jobs',
    /^(crash|replicas|rebalance|job|schedule)-|^task-problem$/,
    '[A service does not start](../guides/troubleshooting.md#a-service-does-not-start), [Scheduling](scheduling.md) and [Jobs](jobs.md)',
  ],
  [
    'Updates',
    /^(rollout|update|canary|deployment|channel|upgrade)-/,
    '[Deployments](deployments.md), [Bundles](bundles.md) and [Releases](releases.md)',
  ],
  [
    'Volumes and backups',
    /^(volume|backup)-|^service-held$/,
    '[Volumes](volumes.md) and [Backups](backups.md)',
  ],
  ['Standbys', /^standby-|^task-held$/, '[Standbys](standbys.md)'],
  [
    'Images and security',
    /^(last-image|trust|policy|identity)-/,
    '[Images](images.md), [Policy](policy.md) and [Identity](identity.md)',
  ],
]

const INTRODUCTION = `Skein keeps one list of what is wrong with the swarm. \`skein status\`, alerts, metrics and the dashboard all show that list, and
\`skein timeline\` keeps its history. Each problem comes with its cause and a next step:`

const EXAMPLE = `$ skein status
Swarm:    3 nodes, 3 managers
Leader:   n1
Nodes:    3/3 ready
Services: 1/2 converged

api 1/1: keeps restarting; last error: task: non-zero exit (3)
  → skein logs api`

const USAGE = `This page describes each *kind* of problem, which is the name that alerts, metrics and \`skein status --json\` use. The one above is a
[\`crash-loop\`](#crash-loop). A problem ends by itself once its cause is gone, unless the advice asks you to accept something. The kinds that are
marked as critical have that severity in [alerts](alerts.md), and all others are warnings.

A manager reports the problems of the whole swarm, even without a leader, whereas a worker reports only its own. A problem is *intended* if you chose
that state, as with a drained node. It then causes no alert, and does not make \`skein status --check\` fail.`

const FIELDS = `The API reference lists [the fields of a problem](api.md#problem). \`Kind\` and \`SubjectID\` together identify it on every manager, for as long as
it lasts.`

export interface KindDescription {
  readonly kind: string
  readonly category: string
  readonly meaning: string
  readonly advice: string
}

export function buildProblemsPage(root: string): string {
  const ofFeatures = Object.values(features).flatMap(({ problems }) => problems?.kinds ?? [])
  const source = readSources(root, DECLARATIONS).join('\n')
  const described = describeKinds([...PROBLEM_KINDS, ...ofFeatures].toSorted(), source)
  return joinBlocks([
    '# Problems',
    notice('the declarations of the problem kinds'),
    INTRODUCTION,
    codeBlock(EXAMPLE, 'console'),
    USAGE,
    contents(CATEGORIES.map(([title]) => title)),
    ...CATEGORIES.flatMap(([title, , pages]) => [
      `## ${title}`,
      `See ${pages}.`,
      ...described.filter(({ category }) => category === title).flatMap(entry),
    ]),
    '## Fields',
    FIELDS,
  ])
}

/** @throws if a kind has no comment in `source`, or no category */
export function describeKinds(kinds: readonly string[], source: string): KindDescription[] {
  const comments = new Map(
    source.matchAll(COMMENTED_KIND).map(([, comment = '', kind]) => [kind, commentText(comment)]),
  )
  return kinds.map((kind) => {
    const [meaning, advice] = comments.get(kind)?.split(' → ') ?? []
    if (meaning === undefined || advice === undefined) {
      throw new Error(`problem "${kind}" needs a comment: "// What it means. → What to do."`)
    }
    const [category] = CATEGORIES.find(([, pattern]) => pattern.test(kind)) ?? []
    if (category === undefined) throw new Error(`problem "${kind}" matches none of CATEGORIES`)
    return { kind, category, meaning, advice }
  })
}

function entry({ kind, meaning, advice }: KindDescription): readonly string[] {
  const severity = problemSeverity(kind) === 'critical' ? '*Critical.* ' : ''
  return [`### ${code(kind)}`, `${severity}${meaning}`, `**What to do:** ${advice}`]
}
