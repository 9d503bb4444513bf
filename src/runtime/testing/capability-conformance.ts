/** Conformance tests for the capabilities that observe or hold a task. They need no shell. */
import { writeFile } from 'node:fs/promises'
import { runTool } from '../../host/run-command.ts'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { DeclareTest } from '../../base/testing/needs.ts'
import { timeoutSignal, until } from '../../base/testing/until.ts'
import { readTextInRoot } from '../../host/files/rooted-files.ts'
import { requireCapability } from '../classes/runtimes.ts'
import { startTask, untilOutput, type ExecutorFixture } from './executor-conformance.ts'
import { STAYS_UP, type Program } from './test-programs.ts'

/** Declares the tests; see `executorConformance`. The runtime must use cgroups. */
export function capabilityConformance(
  test: DeclareTest,
  name: string,
  fixture: () => ExecutorFixture,
): void {
  test(`${name}: the host can read a task’s files and find its changes`, async (t) => {
    const { executor } = fixture()
    const program: Program = [['append', '/note', 'here'], ...STAYS_UP]
    const { directory } = await startTask(t, fixture(), { program })
    await untilOutput(directory, 'up')
    const root = await requireCapability(executor, 'copy').root(directory, { withMounts: true })
    t.is(await readTextInRoot(root, '/note'), 'here\n')
    const { upper } = await requireCapability(executor, 'diff').writableLayer(directory)
    // A root that is a copy of the image has no upper directory.
    t.is(existsSync(join(upper, 'note')), existsSync(upper))
  })

  test(`${name}: a task can be measured, limited, paused and then killed`, async (t) => {
    const { executor } = fixture()
    const { update } = executor.capabilities
    const resources = { Limits: { MemoryBytes: 2 ** 28 } }
    // A runtime that cannot change limits gets them at the start.
    const initial = update === undefined ? { resources } : {}
    const { directory } = await startTask(t, fixture(), { program: STAYS_UP, ...initial })
    await untilOutput(directory, 'up')
    const stats = requireCapability(executor, 'stats')
    t.true((await stats.processes(directory)).length > 0)
    await update?.updateLimits(directory, { resources, kernel: {} })
    const usage = await stats.usage(directory)
    t.true(usage.memoryBytes > 0)
    t.is(usage.memoryLimitBytes, 2 ** 28)
    const pause = requireCapability(executor, 'pause')
    await pause.setFrozen(directory, true)
    // The runtime must cope with a thaw by the keeper.
    const thaw = await pause.howToThaw(directory)
    if (thaw !== undefined) {
      await (thaw[0] === 'write' ? writeFile(thaw[1], thaw[2]) : runTool(thaw.slice(1)))
      await until('the task to be resumed', async () => !(await pause.isFrozen(directory)))
      await pause.setFrozen(directory, false)
      await pause.setFrozen(directory, true)
    }
    await until('the task to be paused', () => pause.isFrozen(directory))
    await executor.stop(directory, { signalName: 'SIGKILL', graceMs: 0 })
    t.is((await executor.wait(directory, { signal: timeoutSignal() })).exitCode, 137)
  })
}
