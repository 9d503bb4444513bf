/** Builds bugs into the planner, one at a time, and fails if the random worlds of CI miss one. */
import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { registerHooks } from 'node:module'
import * as fc from 'fast-check'
import type { SourceEdit } from './bundle.ts'
import { HELP, exitWithUsage, parseCommandLine } from './usage.ts'

const RULES = 'src/control/slot/rules.ts'

const BUGS: Readonly<Record<string, SourceEdit>> = {
  /** A node that returns keeps a job's task, and its successor runs too (fixed by 70c6f779). */
  'job-runs-twice': {
    path: RULES,
    find: /(?<='(?:stop-duplicates|drop-unneeded)'\(slot\) \{)/g,
    replacement: 'if (slot.isJob) return undefined;',
  },
  /** An update stops a task before its successor has the new image (fixed by 89658684). */
  'stop-before-download': {
    path: RULES,
    find: /if \(kept !== undefined\) return prepareUpdate\(slot, kept\)/,
    replacement: '',
  },
  /** A drain does the same. */
  'drain-before-download': {
    path: 'src/control/slot/facts.ts',
    find: /this\.#coversDownload\(task\) \? 'draining' : /,
    replacement: '',
  },
  /** A `single` slot stays down for as long as its old node is down. */
  'single-never-fails-over': {
    path: RULES,
    find: /isSingle\(task\) \? slot\.leaseEndMs\(task\) : /,
    replacement: '',
  },
  /** An update does not count the replicas that it has already taken down. */
  'parallelism-ignored': {
    path: 'src/control/services/rolling-update.ts',
    find: /(?<=parallelism) - (?:taken|down\.length)/g,
    replacement: '',
  },
  /** A replica that is added or fails over during a canary phase gets the version on trial. */
  'canary-spreads': {
    path: 'src/control/state/slots.ts',
    find: /seed\.mayBeCanary === true \? source : promotedService\(source\)/,
    replacement: 'source',
  },
  /** An update replaces the slots outside the canary nodes before its promotion. */
  'promotion-ignored': {
    path: 'src/control/state/slot-spec.ts',
    find: /if \(service\.canary === undefined\) return false/,
    replacement: 'return false',
  },
  /** A drain stops a database with a standby before its data has been copied. */
  'standby-does-not-move': {
    path: 'src/store/specs/data-policy.ts',
    find: / \?\? standby\b/,
    replacement: '',
  },
}

const USAGE = `Usage: node scripts/planner-bugs.ts [BUG...]

Check that the random worlds detect these bugs (default: all): ${Object.keys(BUGS).join(', ')}
`
const { positionals } = parseCommandLine(USAGE, { options: { help: HELP }, allowPositionals: true })
const [only, ...others] = positionals

if (only !== undefined && others.length === 0) {
  editOnLoad(BUGS[only] ?? exitWithUsage(USAGE, `unknown bug "${only}"`))
  await search(only)
} else {
  // A module is loaded only once, so each bug needs its own process.
  for (const name of only === undefined ? Object.keys(BUGS) : positionals) {
    const run = spawnSync(process.execPath, [import.meta.filename, name], { stdio: 'inherit' })
    if (run.status !== 0) process.exitCode = 1
  }
}

function editOnLoad({ path, find, replacement }: SourceEdit): void {
  registerHooks({
    load(url, context, nextLoad) {
      const loaded = nextLoad(url, context)
      if (!url.endsWith(`/${path}`)) return loaded
      const text = readFileSync(new URL(url), 'utf8')
      if (!find.test(text)) throw new Error(`${path} does not match ${find}`)
      return { ...loaded, source: text.replace(find, replacement) }
    },
  })
}

async function search(name: string): Promise<void> {
  const { anyScenario } = await import('../src/control/testing/world/scenario.ts')
  const { SEARCH, invariantsHold } = await import('../src/control/testing/world/search.ts')
  let [error, numRuns]: [unknown, number] = [undefined, 0]
  const property = invariantsHold(anyScenario, () => void numRuns++)
  await fc.assert(property, { ...SEARCH, endOnFailure: true }).catch((failure: Error) => {
    error = failure.cause ?? failure
  })
  if (error instanceof Error)
    process.stdout.write(`${name}: detected in world ${numRuns}: ${error.message.split('\n')[0]}\n`)
  else {
    process.stdout.write(`${name}: MISSED in ${numRuns} worlds\n`)
    process.exitCode = 1
  }
}
