/**
 * Opens an OCI runtime that the operator has registered, and finds out whether its containers run
 * on the host's kernel. The registered name means nothing. crun, runc and gVisor are recognised by
 * what `--version` prints, and any other program by what it does with a test container.
 */
import { existsSync } from 'node:fs'
import { stat } from 'node:fs/promises'
import { isAbsolute, join } from 'node:path'
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import { writeJsonFile } from '../../base/json-file.ts'
import { findTool } from '../../host/find-tool.ts'
import { runToExit } from '../../host/run-command.ts'
import { HOST_PATH } from '../../host/search-path.ts'
import { PROBES_DIRECTORY } from '../classes/added-runtime.ts'
import type { RuntimeClass, RuntimeContext } from '../classes/runtime-class.ts'
import type { OciDefinition } from '../classes/runtime-definition.ts'
import { formatProbeError, runProbe } from '../shared/probe-run.ts'
import { RUNTIME_FILE } from '../shared/task-cleanup.ts'
import { TaskFiles } from '../shared/task-files.ts'
import { ConmonMonitor } from './conmon.ts'
import type { Sandbox } from './container-access.ts'
import type { Monitor } from './monitor.ts'
import { OciExecutor, type OciComponents } from './oci-executor.ts'
import { hasHybridControllers } from './probe.ts'
import { RUNTIME_STATE_ROOT, type OciRuntime } from './runtime.ts'

/** Options that would move the runtime's state, or take the cgroups out of Skein's hands. */
const RESERVED_OPTION = /^--?(?:root|systemd-cgroup|cgroup-manager|ignore-cgroups|rootless)(?:=|$)/

export async function openOciRuntime(
  definition: OciDefinition,
  context: RuntimeContext,
): Promise<RuntimeClass> {
  const { name, program, args } = definition
  const found: OciRuntime = {
    name: program,
    path: isAbsolute(program) ? program : (findTool(program) ?? join('/usr/bin', program)),
    args: args.filter((arg) => !RESERVED_OPTION.test(arg)),
    stateRoot: join(RUNTIME_STATE_ROOT, 'runtimes', name, 'state'),
    hidesUnifiedTree: false,
    isNested: false,
  }
  try {
    assertUsable(definition, found)
    return { executor: await identify(definition, found, context) }
  } catch (error) {
    // Existing tasks are handled with the fewest assumptions until the runtime works again.
    const code = isSwarmError(error) ? error.code : 'RUNTIME_FAILED'
    const problem = new SwarmError(code, formatProbeError(error))
    const refuse = (): Promise<never> => Promise.reject(problem)
    const monitor: Monitor = { name: 'conmon', create: refuse, start: refuse }
    const { opaqueSandbox } = await import('../sandbox/opaque-sandbox.ts')
    const parts = { runtime: found, monitor, sandbox: opaqueSandbox(found) }
    return { executor: createExecutor(name, parts, context), problem }
  }
}

/** @throws INVALID_ARGUMENT, UNAVAILABLE */
function assertUsable({ program, args }: OciDefinition, { path }: OciRuntime): void {
  const reserved = args.find((arg) => RESERVED_OPTION.test(arg))
  if (reserved !== undefined) {
    const reason = "Skein manages the runtime's state and cgroups; remove it from --add-runtime"
    throw new SwarmError('INVALID_ARGUMENT', `option ${reserved}: ${reason}`)
  }
  if (existsSync(path)) return
  const problem = isAbsolute(program) ? 'does not exist' : `is not installed in ${HOST_PATH}`
  throw new SwarmError('UNAVAILABLE', `${program} ${problem}`)
}

async function identify(
  definition: OciDefinition,
  found: OciRuntime,
  context: RuntimeContext,
): Promise<OciExecutor> {
  const conmon = findTool('conmon')
  if (conmon === undefined) throw new SwarmError('UNAVAILABLE', 'conmon is not installed')
  const create = (runtime: OciRuntime, sandbox?: Sandbox): OciExecutor =>
    createExecutor(
      definition.name,
      { runtime, sandbox, monitor: new ConmonMonitor(conmon) },
      context,
    )
  const { stdout } = await runToExit([found.path, '--version'])
  const [, name] = /^(crun|runc|runsc) version /.exec(stdout) ?? []
  if (name === 'runsc') {
    const { gvisorRuntime, gvisorSandbox } = await import('../sandbox/gvisor.ts')
    const runtime = gvisorRuntime(found)
    return create(runtime, gvisorSandbox(runtime, context.log))
  }
  if (name !== undefined) {
    const { cgroups } = context.bundles.components
    const hidesUnifiedTree = name === 'crun' && hasHybridControllers(cgroups)
    return create({ ...found, name, hidesUnifiedTree })
  }
  const { opaqueSandbox } = await import('../sandbox/opaque-sandbox.ts')
  const opaque = create(found, opaqueSandbox(found))
  return (await usesHostKernel(opaque, definition, context)) ? create(found) : opaque
}

function createExecutor(
  name: string,
  parts: Pick<OciComponents, 'runtime' | 'monitor' | 'sandbox'>,
  { clock, bundles, builtin, hasScopes }: RuntimeContext,
): OciExecutor {
  const reason = 'registered with --add-runtime'
  return new OciExecutor(
    { ...parts, clock, bundles, logs: builtin.logs },
    { name, reason, hasScopes },
  )
}

/**
 * Runs a test container. The OCI specification requires `create` to set up everything except the
 * program, so on the host's kernel the reported process is already in the container's root by then.
 */
async function usesHostKernel(
  executor: OciExecutor,
  definition: OciDefinition,
  { random, dataDirectory }: RuntimeContext,
): Promise<boolean> {
  let isInRoot = false
  const probed: Parameters<typeof runProbe>[0] = {
    async prepare(plan, options) {
      await writeJsonFile(join(plan.directory, RUNTIME_FILE), definition)
      await executor.prepare(plan, options)
      const init = await new TaskFiles(plan.directory).readProcess()
      if (init === undefined) throw new SwarmError('RUNTIME_FAILED', 'the test container died')
      const [own, expected] = await Promise.all([
        stat(`/proc/${init.pid}/root/`),
        stat(join(plan.directory, 'rootfs')),
      ])
      isInRoot = own.dev === expected.dev && own.ino === expected.ino
    },
    start: (plan) => executor.start(plan),
    wait: (directory, options) => executor.wait(directory, options),
    remove: (directory) => executor.remove(directory),
    // The pids cgroup of a sandbox counts the threads of its kernel.
    enforcedLimits: new Set(),
  }
  await runProbe(
    probed,
    { random },
    join(dataDirectory, PROBES_DIRECTORY, `${definition.name}+kernel`),
  )
  return isInRoot
}
