/**
 * Runs the planner of another commit alongside this one in random worlds, and lists the passes in
 * which the two would write different things. Only this planner's transactions are applied.
 */
import { execFileSync } from 'node:child_process'
import { globSync, mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { seededRandom } from '../src/base/random.ts'
import type { Planner } from '../src/control/planner/planner.ts'
import type { FakeSwarm } from '../src/control/testing/fake-swarm.ts'
import {
  anyOlderScenario,
  anyScenario,
  runScenario,
  type Scenario,
} from '../src/control/testing/world/scenario.ts'
import { SEARCH } from '../src/control/testing/world/search.ts'
import { isRecord } from '../src/store/plain-value.ts'
import type { Action } from '../src/store/transactions/transaction.ts'
import { HELP, exitWithUsage, parseCommandLine } from './usage.ts'

const USAGE = `Usage: node scripts/planner-diff.ts [--worlds N] [--only N] COMMIT

Compare this planner with that of COMMIT. Set SKEIN_TEST_SEED to get other worlds.

  --worlds N  Number of worlds (default: ${SEARCH.numRuns}); every tenth has an older format
  --only N    Run only world N, and print the actions that differ in full
  -h, --help  Show this help
`

/** Each planner draws these values by itself. */
const DRAWN_FIELDS = new Set(['address', 'pairId', 'leaseId', 'newTaskId'])

const { values, positionals } = parseCommandLine(USAGE, {
  options: { worlds: { type: 'string' }, only: { type: 'string' }, help: HELP },
  allowPositionals: true,
})
const [commit = exitWithUsage(USAGE, 'name the commit to compare with')] = positionals
const OtherPlanner = await loadPlanner(commit)
const search = { ...SEARCH, numRuns: Number(values.worlds ?? SEARCH.numRuns) }
const [latest, older] = [
  await fc.sample<Scenario>(anyScenario, search),
  await fc.sample<Scenario>(anyOlderScenario, search),
]
const totals = { passes: 0, differences: 0, failures: 0 }

for (const [number, scenario] of latest.entries()) {
  if (values.only !== undefined && Number(values.only) !== number) continue
  const print = (text: string): void => void process.stdout.write(`world ${number}: ${text}\n`)
  const chosen = (number % 10 === 9 ? older[number] : undefined) ?? scenario
  await runScenario(chosen, ({ swarm }) => shadow(swarm, print)).catch((error: unknown) => {
    totals.failures += 1
    print(`FAILED: ${String(error).split('\n')[0]}`)
  })
}
const { passes, differences, failures } = totals
process.stdout.write(`${differences} of ${passes} transactions differ; ${failures} worlds failed\n`)
process.exitCode = differences + failures > 0 ? 1 : 0

/** The files are unpacked below the project, so that they find its dependencies. */
async function loadPlanner(revision: string): Promise<typeof Planner> {
  mkdirSync('build', { recursive: true })
  const directory = mkdtempSync(join(process.cwd(), 'build', 'planner-'))
  try {
    const input = execFileSync('git', ['archive', revision, 'src'], { maxBuffer: Infinity })
    execFileSync('tar', ['-x', '-C', directory], { input })
    const [path = ''] = globSync(`${directory}/src/control/**/planner.ts`)
    const loaded: { Planner: typeof Planner } = await import(path)
    return loaded.Planner
  } finally {
    rmSync(directory, { recursive: true })
  }
}

/** Gives the planner of each term a shadow, which follows the same store. */
function shadow(swarm: FakeSwarm, print: (text: string) => void): void {
  const { control, store, clock, reachability, options } = swarm
  const start = control.start.bind(control)
  control.start = () => {
    start()
    const { planner, leases } = control
    if (planner === undefined || leases === undefined) return
    const components = { store, clock, reachability, leases, random: seededRandom(store.index) }
    const other = new OtherPlanner(components, options)
    const [plan, close] = [planner.plan.bind(planner), planner.close.bind(planner)]
    // When only a few actions fit in a pass, their order decides which of them are written.
    const isComparable = options.limits === undefined
    planner.plan = () => {
      const [own, others] = [plan(), other.plan()]
      const difference = compare(swarm, own.actions, others.actions)
      if (difference !== undefined) others.reject()
      if (isComparable && own.actions.length + others.actions.length > 0) totals.passes += 1
      if (isComparable && difference !== undefined) {
        totals.differences += 1
        print(`index ${store.index}, rules ${[...own.rules].join(' ')}: ${difference}`)
      }
      return { ...own, reject: () => [own, others].forEach((pass) => pass.reject()) }
    }
    planner.close = () => {
      close()
      other.close()
    }
  }
}

function compare(
  swarm: FakeSwarm,
  own: readonly Action[],
  others: readonly Action[],
): string | undefined {
  const describe = (actions: readonly Action[], except: readonly Action[]): string => {
    const known = new Set(except.map(canonical))
    const text = values.only ? canonical : (action: Action) => summary(swarm, action)
    return actions
      .flatMap((action) => (known.has(canonical(action)) ? [] : text(action)))
      .join(', ')
  }
  const [added, missing] = [describe(own, others), describe(others, own)]
  return added + missing === '' ? undefined : `now [${added}], before [${missing}]`
}

function canonical(action: Action): string {
  const isNewTask = action.type === 'create' && action.table === 'tasks'
  const value = isNewTask ? { ...action, object: { ...action.object, id: '' } } : action
  return JSON.stringify(value, (name, field: unknown) => {
    if (DRAWN_FIELDS.has(name)) return undefined
    if (!isRecord(field)) return field
    return Object.fromEntries(Object.entries(field).toSorted(([a], [b]) => (a < b ? -1 : 1)))
  })
}

function summary({ store }: FakeSwarm, action: Action): string {
  const id = 'object' in action ? action.object.id : 'id' in action ? action.id : ''
  const written = 'object' in action && 'desiredState' in action.object ? action.object : undefined
  const task = written ?? store.get('tasks', id)
  if (task === undefined) return `${action.type} ${'table' in action ? action.table : ''}`
  const desired = action.type === 'desireTask' ? action.desiredState : task.desiredState
  return `${action.type} ${task.serviceName}.${task.slot}@${task.nodeId} ${task.status.state}>${desired}`
}
