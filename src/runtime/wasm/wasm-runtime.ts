/**
 * Runs WASI preview 1 modules with `node:wasi`, in containers of the built-in executor. `node:wasi`
 * does not confine a module, so the container is the security boundary.
 */
import { join, resolve } from 'node:path'
import { delay, type Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { SerialQueue } from '../../base/serial-queue.ts'
import { signalNumber } from '../../formats/signals.ts'
import { readTextInRoot } from '../../host/files/rooted-files.ts'
import { isAtOrBelow } from '../../host/mount-table.ts'
import type { RuntimeClass, RuntimeContext } from '../classes/runtime-class.ts'
import type { Executor, TaskPlan } from '../executor.ts'
import { handlesSignal } from '../shared/signal-handlers.ts'
import { findHostFiles } from './host-files.ts'
import { hostPlan, moduleSettings } from './host-plan.ts'
import { headerProblem } from './host-script.ts'
import { anchoredPathOf, isArchivePart } from '../../store/specs/compose-mounts.ts'

/** The threads of the host count as processes. Node aborts or hangs if it cannot start them. */
const PIDS_LIMIT_MIN = 16

/** The longest time that a signal waits for a host that is still starting. */
const STARTUP_MS_MAX = 10_000
const STARTUP_POLL_MS = 20

/** A module that exits with 7, section by section. */
const PROBE_MODULE = Buffer.from(
  [
    '\0asm\u0001\0\0\0',
    // Types: (i32) → () and () → ().
    '\u0001\u0008\u0002\u0060\u0001\u007F\0\u0060\0\0',
    '\u0002\u0024\u0001\u0016wasi_snapshot_preview1\u0009proc_exit\0\0',
    // One function of the second type, and an empty memory.
    '\u0003\u0002\u0001\u0001\u0005\u0003\u0001\0\0',
    '\u0007\u0013\u0002\u0006memory\u0002\0\u0006_start\0\u0001',
    // i32.const 7; call 0; end
    '\u000A\u0008\u0001\u0006\0\u0041\u0007\u0010\0\u000B',
  ].join(''),
  'latin1',
)

/** `executable` must be Node, or the single executable if that is what this process runs. */
export function openWasmRuntime(
  { builtin, clock, dataDirectory }: Pick<RuntimeContext, 'builtin' | 'clock' | 'dataDirectory'>,
  executable = process.execPath,
): RuntimeClass {
  const lookups = new SerialQueue()
  // The container has no other program to run, and a module cannot handle a reload signal.
  const { exec: _exec, reload: _reload, ...capabilities } = builtin.capabilities
  const executor: Executor = {
    name: 'wasm',
    isolation: builtin.isolation,
    hasNetwork: builtin.hasNetwork,
    reason: builtin.reason,
    supportsLeases: builtin.supportsLeases,
    enforcedLimits: builtin.enforcedLimits,
    logs: builtin.logs,
    capabilities,
    async prepare(plan, options) {
      assertCanBeHosted(plan)
      const host = await lookups.run(() => findHostFiles(executable, join(dataDirectory, 'wasm')))
      await builtin.prepare(hostPlan(plan, host), options)
      const root = await capabilities.copy?.root(plan.directory, { withMounts: false })
      if (root !== undefined) await assertIsModule(plan, root)
    },
    start: (plan) => builtin.start(plan),
    inspect: (directory) => builtin.inspect(directory),
    wait: (directory, options) => builtin.wait(directory, options),
    async signal(directory, number) {
      await untilHostListens({ builtin, clock }, directory, number)
      await builtin.signal(directory, number)
    },
    async stop(directory, options) {
      const number = signalNumber(options.signalName)
      if (options.graceMs > 0) await untilHostListens({ builtin, clock }, directory, number)
      await builtin.stop(directory, options)
    },
    release: (directory) => builtin.release(directory),
    remove: (directory) => builtin.remove(directory),
    dispose: () => builtin.dispose(),
  }
  if (builtin.isolation === 'container') return { executor, probeProgram: PROBE_MODULE }
  return { executor, problem: new SwarmError('UNAVAILABLE', 'neither crun nor runc works') }
}

/** A signal would be lost if it reached the host before its handlers, of which SIGPWR's is last. */
async function untilHostListens(
  { builtin, clock }: { readonly builtin: Executor; readonly clock: Clock },
  directory: string,
  signal: number,
): Promise<void> {
  if (signal === signalNumber('SIGKILL')) return
  const deadlineMs = clock.monotonicMs() + STARTUP_MS_MAX
  while (clock.monotonicMs() < deadlineMs) {
    const found = await builtin.inspect(directory)
    if (found.state !== 'running' || (await handlesSignal(found.pid, signalNumber('SIGPWR'))))
      return
    await delay(clock, STARTUP_POLL_MS)
  }
}

function assertCanBeHosted({ task, readiness }: TaskPlan): void {
  const { Pids: pids = 0 } = task.spec.Resources?.Limits ?? {}
  if (pids > 0 && pids < PIDS_LIMIT_MIN) {
    const reason = `the runtime "wasm" needs at least ${PIDS_LIMIT_MIN} for its own threads`
    throw new SwarmError('INVALID_ARGUMENT', `process limit of ${pids}: ${reason}`)
  }
  if (readiness?.type === 'check') {
    const reason = 'the runtime "wasm" cannot run one; disable it with --no-healthcheck'
    throw new SwarmError('INVALID_ARGUMENT', `health check: ${reason}`)
  }
}

/**
 * Refuses an unsuitable file in the image before the task starts, so that the reason becomes the
 * task's error. The host script reports the problems of mounted files in the task's log.
 */
async function assertIsModule(plan: TaskPlan, root: string): Promise<void> {
  const mountPoints = [
    ...(plan.task.spec.ContainerSpec.Mounts ?? [])
      .filter((mount) => anchoredPathOf(mount) === undefined)
      .map(({ Target }) => resolve('/', Target)),
    ...(plan.files ?? []).filter((file) => !isArchivePart(file)).map(({ path }) => path),
  ]
  for (const path of moduleSettings(plan).paths) {
    if (mountPoints.some((point) => isAtOrBelow(path, point))) return
    const header = await readTextInRoot(root, path)
    if (header === '') continue
    const problem = headerProblem(header)
    if (problem === undefined) return
    throw new SwarmError('INVALID_ARGUMENT', `${path}: ${problem}`)
  }
}
