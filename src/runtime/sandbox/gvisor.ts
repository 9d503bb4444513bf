/**
 * gVisor (`runsc`). A sandbox consists of gVisor's kernel, whose PID the runtime reports, a file
 * server, and helper processes that die with the kernel. They share the task's cgroup, so limits
 * and usage cover the sandbox as a whole.
 */
import { basename } from 'node:path'
import { SwarmError, errorText } from '../../base/errors.ts'
import type { Logger } from '../../base/log.ts'
import { runTool } from '../../host/run-command.ts'
import type { ProcessTable, StatsCapability } from '../capabilities.ts'
import type { Sandbox } from '../oci/container-access.ts'
import { containerState, runtimeCommand, type OciRuntime } from '../oci/runtime.ts'
import { notRunningError, runningProcess } from '../operations/running-process.ts'
import { TaskFiles } from '../shared/task-files.ts'
import { gvisorAccess } from './gvisor-access.ts'
import { adaptSpec, optionValue } from './gvisor-spec.ts'

/**
 * Makes the sandbox write to the task's root and notice changes that the host makes to it. The
 * operator's options follow these and override them.
 */
const DEFAULT_OPTIONS = ['--overlay2=none', '--file-access=shared']

const NO_CONFINEMENT = {
  appArmorProfile: undefined,
  labels: undefined,
  maskedPaths: [],
  readonlyPaths: [],
}

export function gvisorRuntime(found: OciRuntime): OciRuntime {
  // runsc refuses to combine an overlay with shared access.
  const defaults = hasOverlay(found) ? [] : DEFAULT_OPTIONS
  return { ...found, name: 'runsc', args: [...defaults, ...(found.args ?? [])] }
}

export function gvisorSandbox(runtime: OciRuntime, log: Logger): Sandbox {
  const access = gvisorAccess(runtime, log)
  const isCoherent =
    optionValue(runtime, 'file-access') === 'shared' &&
    optionValue(runtime, 'file-access-mounts') !== 'exclusive'
  return {
    access,
    supportsLeases: true,
    unenforcedLimits: ['pids'],
    capabilities: ({ exec, attach, pause, stats, copy, diff }) => ({
      exec,
      attach,
      pause,
      stats: gvisorStats(runtime, stats, (directory) => pause.isFrozen(directory)),
      security: { confinement: {}, securityOf: () => NO_CONFINEMENT },
      ...(hasOverlay(runtime) ? {} : { diff, ...(isCoherent ? { copy } : {}) }),
    }),
    adapt: (spec, plan) => adaptSpec(runtime, spec, plan),
    explain,
  }
}

/** Releases up to July 2024 mistake every network namespace of a recent kernel for the host's. */
function explain(error: unknown): Error | undefined {
  if (!errorText(error).includes('network enabled in root network namespace')) return undefined
  const problem = "this release of runsc cannot use its own network stack on this node's kernel"
  const advice = 'install a newer gVisor, or register "runsc --network=host", which isolates less'
  return new SwarmError('RUNTIME_FAILED', `${problem}; ${advice}`)
}

/** Whether the operator has asked gVisor to keep the task's changes to itself. */
function hasOverlay(runtime: OciRuntime): boolean {
  const overlay = optionValue(runtime, 'overlay2') ?? 'none'
  return overlay !== 'none' || optionValue(runtime, 'overlay') === 'true'
}

function gvisorStats(
  runtime: OciRuntime,
  host: StatsCapability,
  isFrozen: (directory: string) => Promise<boolean>,
): StatsCapability {
  const processTable = async (directory: string): Promise<ProcessTable> => {
    await runningProcess(new TaskFiles(directory))
    const id = basename(directory)
    try {
      return parseTable(await runTool(runtimeCommand(runtime, 'ps', id)))
    } catch (error) {
      // The sandbox's kernel starts before the program, and outlives it by a moment.
      const { status = 'stopped' } = (await containerState(runtime, id)) ?? {}
      throw ['running', 'paused'].includes(status) ? error : notRunningError(id)
    }
  }
  return {
    processTable,
    processes: (directory) => host.processes(directory),
    async usage(directory) {
      const usage = await host.usage(directory)
      const { rows } = await processTable(directory)
      return Object.assign(usage, { processes: rows.length, isFrozen: await isFrozen(directory) })
    },
  }
}

/** Only the last column, the program's name, can contain spaces. */
function parseTable(text: string): ProcessTable {
  const [titles = [], ...lines] = text
    .trim()
    .split('\n')
    .map((line) => line.trim().split(/\s+/))
  const last = titles.length - 1
  return { titles, rows: lines.map((row) => [...row.slice(0, last), row.slice(last).join(' ')]) }
}
