/** Creates the standalone container that joins a task's namespaces. */
import { stat } from 'node:fs/promises'
import { localAdmission } from '../../api/admission/gates.ts'
import type { ApiComponents } from '../../api/components.ts'
import { decodeContainerCreate } from '../../api/containers/schemas/container-create.ts'
import { lookupForNewImage } from '../../api/services/image-lookup.ts'
import { preconditionError } from '../../base/errors.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import { containerDirectory } from '../../containers/all-containers.ts'
import type { NodeContainer } from '../../containers/interfaces.ts'
import type { ApiRequest } from '../../http/request.ts'
import { admissionRules } from '../../policy/admission/admitted-file.ts'
import { isRefused } from '../../policy/admission/outcome.ts'
import { traitViolations } from '../../policy/admission/rules.ts'
import type { Trait } from '../../policy/admission/traits.ts'
import type { Runtimes } from '../../runtime/classes/runtimes.ts'
import { usesWasm } from '../../store/specs/wasm-tasks.ts'
import { builtinRuntimeName } from '../../store/tables/node-runtimes.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { slotName } from '../../store/task-names.ts'
import type { DebugBody } from './api-types.ts'
import { busyboxImage } from './busybox-image.ts'

/** A runaway command must not take the node's resources from the task. */
const LIMITS = { Memory: 512 * 1024 ** 2, NanoCpus: 1e9, PidsLimit: 512, OomScoreAdj: 1000 }

const NOBODY = '65534:65534'

/** @throws FAILED_PRECONDITION, NOT_FOUND, PERMISSION_DENIED if the policy refuses it */
export async function createDebugContainer(
  components: ApiComponents & { readonly runtimes: Runtimes },
  request: ApiRequest,
  target: NodeContainer,
  { Image, Cmd = ['sh'], ConsoleSize }: DebugBody,
): Promise<{ readonly id: string; readonly warnings: readonly string[] }> {
  const { runtimes, images, lifecycle, random, dataDirectory } = components
  const [{ signal }, { task }] = [request, target]
  const directory = containerDirectory(dataDirectory, target)
  assertCanBeJoined(task, (await runtimes.of(directory)).isolation)
  const isRemapped = (await runtimes.idMappingOf(directory)) !== undefined
  const { User, CapAdd, warnings } = await allowedAccess(components, task, isRemapped)
  const HostConfig = {
    ...LIMITS,
    NetworkMode: `container:${target.id}`,
    PidMode: `container:${target.id}`,
    UsernsMode: isRemapped ? 'remap' : runtimes.remapping.isDefault ? 'host' : '',
    Runtime: builtinRuntimeName(runtimes.builtin),
    SecurityOpt: securityOptions(runtimes, task),
    // Read-only users can read logs, and the output may show the task's secrets.
    LogConfig: { Type: 'none' },
    CapAdd,
    ...(ConsoleSize && { ConsoleSize }),
    Init: true,
    AutoRemove: true,
  }
  const body = {
    Image: Image ?? (await busyboxImage(components, signal)),
    Entrypoint: Cmd,
    User,
    HostConfig,
    Healthcheck: { Test: ['NONE'] },
    Tty: ConsoleSize !== undefined,
    OpenStdin: true,
    StdinOnce: true,
  }
  const name = `debug-${slotName(task).slice(0, 40)}-${newIdentifier(random).slice(0, 6)}`
  const decoded = decodeContainerCreate(body, name)
  const container = { ...decoded, local: { ...decoded.local, isDebug: true } }
  // The task has been admitted to its network, and the default image is a program of the node.
  const imageRules = Image === undefined ? (['registries', 'signatures'] as const) : []
  const gate = await localAdmission(components, request, ['hostNetwork', ...imageRules])
  gate?.checkRequest(container)
  if (Image !== undefined)
    await images.ensure(Image, { signal, lookup: lookupForNewImage(components) })
  const id = await lifecycle.create(container, { signal, gate })
  return { id, warnings: [...warnings, ...(gate?.warnings ?? [])] }
}

/** @throws FAILED_PRECONDITION */
function assertCanBeJoined(task: Task, isolation: string): void {
  const name = slotName(task)
  const refuse = (reason: string): Error => preconditionError(`cannot debug ${name}: ${reason}`)
  if (usesWasm(task.spec))
    throw refuse(`it is a WebAssembly module; for its output, run: skein logs ${name}`)
  if (isolation === 'sandbox')
    throw refuse(`no container can join its sandbox; try: skein exec -it ${name} sh`)
  if (isolation !== 'container')
    throw refuse('it runs as a plain process, so use the tools of its node')
}

/**
 * Root with CAP_SYS_PTRACE can open the files of any process through /proc. If the policy forbids
 * either, the shell does without it, so that the network can still be examined.
 */
async function allowedAccess(
  components: ApiComponents,
  { status }: Task,
  isRemapped: boolean,
): Promise<{ User: string; CapAdd: string[]; warnings: string[] }> {
  const store = components.context()?.store
  const rules = (store && admissionRules(store)) ?? {}
  const forbids = (trait: Trait): boolean =>
    isRefused(traitViolations(rules, { kind: 'container', name: '' }, [trait]))
  const { uid, gid } = await stat(`/proc/${status.container?.pid}`)
  const avoidsRoot = !isRemapped && forbids({ type: 'root-user', field: '', subject: '' })
  const avoidsTracing = forbids({ type: 'capability', field: '', name: 'SYS_PTRACE' })
  // The task's own user can open the task's files without any capability.
  const usesTaskUser = !isRemapped && uid !== 0 && (avoidsRoot || avoidsTracing)
  const User = usesTaskUser ? `${uid}:${gid}` : avoidsRoot ? NOBODY : '0:0'
  const lacks = [avoidsRoot ? 'root' : [], avoidsTracing ? 'CAP_SYS_PTRACE' : []].flat()
  const warning =
    `the policy forbids ${lacks.join(' and ')}, so the shell runs as ${User} ` +
    "and may be unable to read the task's files"
  return {
    User,
    CapAdd: avoidsTracing ? [] : ['SYS_PTRACE'],
    warnings: lacks.length === 0 ? [] : [warning],
  }
}

/** AppArmor and SELinux let a process see only those that are confined as it is. */
function securityOptions({ builtin }: Runtimes, task: Task): string[] {
  const { appArmorProfile, labels } = builtin.capabilities.security?.securityOf({ task }) ?? {}
  const level = labels?.process?.split(':').slice(3).join(':')
  return [
    ...(appArmorProfile === 'unconfined' ? ['apparmor=unconfined'] : []),
    ...(labels === undefined ? [] : [level ? `label=level:${level}` : 'label=disable']),
  ]
}
