/**
 * A task's Workload API socket, in `<task directory>/workload-api/mount/`. The container gets that
 * directory read-only, so that the next daemon can put a new socket into it.
 *
 * A container that can remount the directory can also write to it. The socket is therefore created
 * in the private parent directory and then renamed, which never follows a link.
 */
import { existsSync } from 'node:fs'
import { chmod, mkdir, open, rename, rm } from 'node:fs/promises'
import { join } from 'node:path'
import type { TaskPlan } from '../../../runtime/executor.ts'
import { WORKLOAD_API_DIRECTORY } from '../../../runtime/shared/task-cleanup.ts'
import { WORKLOAD_API_MOUNT } from '../../../store/specs/run-options.ts'
import type { MountSpec } from '../../../store/specs/spec.ts'
import type { GrpcServer } from './grpc-server.ts'
import { removeTree } from '../../../host/files/tree-removal.ts'

const MOUNTED_DIRECTORY = 'mount'
const SOCKET_FILE = 'workload.sock'

/** Adds the socket's mount and variable to a plan. The service's own variables take precedence. */
export function withSocket(plan: TaskPlan): TaskPlan {
  const { task } = plan
  const Source = join(plan.directory, WORKLOAD_API_DIRECTORY, MOUNTED_DIRECTORY)
  const mount: MountSpec = { Type: 'bind', Source, Target: WORKLOAD_API_MOUNT, ReadOnly: true }
  const container = task.spec.ContainerSpec
  const ContainerSpec = { ...container, Mounts: [...(container.Mounts ?? []), mount] }
  return {
    ...plan,
    task: { ...task, spec: { ...task.spec, ContainerSpec } },
    env: [`SPIFFE_ENDPOINT_SOCKET=unix://${WORKLOAD_API_MOUNT}/${SOCKET_FILE}`, ...plan.env],
  }
}

/** Starts `server` on the task's socket, replacing any earlier one. Disposing stops it. */
export async function listenForTask(
  server: GrpcServer,
  taskDirectory: string,
): Promise<AsyncDisposable> {
  const parent = join(taskDirectory, WORKLOAD_API_DIRECTORY)
  const mounted = join(parent, MOUNTED_DIRECTORY)
  await mkdir(mounted, { recursive: true, mode: 0o700 })
  await chmod(mounted, 0o755)
  await using resources = new AsyncDisposableStack()
  // A socket's path is limited to 107 bytes, so name the directory by its descriptor. It stays open
  // because Node deletes this path when the server closes.
  const { fd } = resources.use(await open(parent, 'r'))
  const created = `/proc/self/fd/${fd}/${SOCKET_FILE}`
  await rm(created, { force: true })
  await server.listen(created)
  resources.defer(() => server.close())
  await chmod(created, 0o666)
  await rename(created, join(mounted, SOCKET_FILE))
  return resources.move()
}

/** Whether this daemon or an earlier one has given the task a socket. */
export function hasSocket(taskDirectory: string): boolean {
  return existsSync(join(taskDirectory, WORKLOAD_API_DIRECTORY))
}

/** The task must have ended. */
export function removeSocket(taskDirectory: string): Promise<void> {
  return removeTree(join(taskDirectory, WORKLOAD_API_DIRECTORY))
}
