/**
 * Grows a swarm of real daemons to one size, and starts a global service once it is quiet. The
 * daemons run in network namespaces, so this requires root.
 *
 * `node bench/nodes/global-service.ts [--nodes 60] [--program FILE] [--logs DIRECTORY]`
 */
import { copyFileSync, mkdirSync } from 'node:fs'
import { basename, join, resolve } from 'node:path'
import { parseArgs } from 'node:util'
import { SKEIN, until } from '../../scripts/daemon-process.ts'
import { GrowingSwarm } from './growing-swarm.ts'
import { formatRollout, rollOut } from './rollout.ts'

/** The swarm is quiet once its average daemon uses less CPU time than this for `QUIET_SECONDS`. */
const QUIET_MS_PER_SECOND = 8
const QUIET_SECONDS = 3

const { values } = parseArgs({
  options: {
    nodes: { type: 'string', default: '60' },
    program: { type: 'string', default: SKEIN },
    logs: { type: 'string' },
  },
})
const size = Number(values.nodes)

function progress(text: string): void {
  process.stderr.write(`${new Date().toISOString().slice(11, 23)} ${text}\n`)
}

const program = { command: [resolve(values.program)], flags: ['--isolation', 'copy'] }
await using growing = new GrowingSwarm(size, () => ({ program }))
await growing.startManagers()
await growing.growTo(size)
progress(`${size} nodes have joined`)
await until('a quiet swarm', async () => {
  const usages = await growing.measure(QUIET_SECONDS)
  const cpuMs = usages.reduce((sum, usage) => sum + usage.cpuMs, 0)
  return cpuMs < QUIET_MS_PER_SECOND * QUIET_SECONDS * size
})
progress('the swarm is quiet')
const rollout = await rollOut(growing)
progress('the service is running')
process.stdout.write(`${formatRollout(rollout)}\n`)
if (rollout.failedLinks > 0 || rollout.elections > 0) process.exitCode = 1
if (values.logs !== undefined) {
  mkdirSync(values.logs, { recursive: true })
  for (const { logPath } of growing.members) {
    copyFileSync(logPath, join(values.logs, basename(logPath)))
  }
}
