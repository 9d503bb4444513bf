/**
 * `npm run churn` runs `churn.ts` in a sandbox with its own processes, mounts, links and `/run`.
 * Anything that accumulates there is a leak. The whole sandbox is torn down with its init process,
 * however the test ends.
 *
 * Signals do not reach the sandboxed process. It cleans up and exits when its IPC channel to this
 * process closes, which also happens if this process is killed.
 */
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import { HELP, exitWithUsage, parseCommandLine } from '../../scripts/usage.ts'
import { TEST_SEED } from '../../src/base/testing/seed.ts'
import { SANDBOX } from '../harness/sandbox.ts'
import { ROUNDS_MIN } from './growth.ts'

const ROUNDS = 12
const USAGE = `usage: npm run churn -- [--seed N] [--rounds N]

Exercise a three-node swarm for several minutes and fail if any resource leaks.
  --seed N     Seed of the run to reproduce (default: SKEIN_TEST_SEED, or 1)
  --rounds N   Number of rounds, at least ${ROUNDS_MIN} (default: ${ROUNDS})
`
const { values } = parseCommandLine(USAGE, {
  options: {
    seed: { type: 'string', default: String(TEST_SEED) },
    rounds: { type: 'string', default: String(ROUNDS) },
    help: HELP,
  },
})
const { seed, rounds } = values
if (!/^\d{1,9}$/.test(seed)) exitWithUsage(USAGE, `--seed must be a number, got "${seed}"`)
if (!/^\d{1,9}$/.test(rounds) || Number(rounds) < ROUNDS_MIN) {
  exitWithUsage(USAGE, `--rounds must be at least ${ROUNDS_MIN}, got "${rounds}"`)
}

const [unshare, ...args] = SANDBOX
const sandboxCheck = spawnSync(unshare, [...args, 'true'])
if (sandboxCheck.status !== 0) {
  const reason = sandboxCheck.error?.message ?? sandboxCheck.stderr.toString().trim()
  process.stderr.write(`churn: requires root and permission to create namespaces: ${reason}\n`)
  process.exit(1)
}

process.stdout.write(`churn --seed ${seed} --rounds ${rounds}\n`)
const test = fileURLToPath(new URL('churn.ts', import.meta.url))
const command = ['env', 'TMPDIR=/run/tmp', process.execPath, test, seed, rounds]
const sandbox = spawn(unshare, [...args, ...command], {
  stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
  // Use a separate process group. Otherwise Ctrl-C in a terminal would also kill the sandbox's
  // clean-up commands.
  detached: true,
})
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
  process.on(signal, () => {
    if (sandbox.connected) sandbox.disconnect()
  })
}
const [code] = (await once(sandbox, 'exit')) as [number | null]
process.exitCode = code ?? 1
