/** Turns the plan of a WebAssembly task into the plan of the container that hosts its module. */
import { resolve } from 'node:path'
import { isSea } from 'node:sea'
import type { MountSpec } from '../../store/specs/spec.ts'
import type { TaskPlan } from '../executor.ts'
import { CONTAINER_PATH_DEFAULT, commandLine, mergeEnvironment } from '../shared/command-line.ts'
import { WASM_HOST_COMMAND } from './host-command.ts'
import type { HostFiles } from './host-files.ts'
import { hostScript, type ModuleSettings } from './host-script.ts'

/** The second option blocks SIGUSR1, which would start Node's debugger. */
const HOST_ENVIRONMENT = ['NODE_OPTIONS=--no-warnings --disable-sigusr1']

/** @throws INVALID_ARGUMENT if neither the image nor the spec has a command */
export function moduleSettings({ task, image: { config }, env }: TaskPlan): ModuleSettings {
  const container = task.spec.ContainerSpec
  const argv = commandLine(config, container)
  const [name = ''] = argv
  const variables = [...config.env, ...env]
  const searchPath = mergeEnvironment([`PATH=${CONTAINER_PATH_DEFAULT}`], variables)
    .filter((entry) => entry.startsWith('PATH='))
    .flatMap((entry) => entry.slice('PATH='.length).split(':'))
  // Other runtimes accept the bare name of a module in the image's root.
  const others = name.includes('/') ? [] : ['/', ...searchPath]
  const directories = [container.Dir || config.workingDirectory, ...others]
  return { paths: directories.map((path) => resolve('/', path, name)), argv, env: variables }
}

export function hostPlan(plan: TaskPlan, host: HostFiles): TaskPlan {
  const { task, image } = plan
  const { Mounts: mounts = [] } = task.spec.ContainerSpec
  // /dev is normally a tmpfs, so mount points in it leave no trace in the image's files.
  const hasOwnDev = mounts.some(({ Target }) => resolve('/', Target) === '/dev')
  const directory = hasOwnDev ? '/.skein' : '/dev/.skein'
  const script = {
    path: `${directory}/host.cjs`,
    content: Buffer.from(hostScript(moduleSettings(plan))),
    uid: 0,
    gid: 0,
    mode: 0o444,
    isSecret: true,
  }
  const hostMounts = [...host.sources].map(([name, Source]): MountSpec => {
    return { Type: 'bind', Source, Target: `${directory}/${name}`, ReadOnly: true }
  })
  const ContainerSpec = {
    ...task.spec.ContainerSpec,
    Command: [...host.command(directory), ...(isSea() ? [WASM_HOST_COMMAND] : []), script.path],
    Args: [],
    // The host has no children to reap, and an init process would hide its signal handlers.
    Init: false,
    Mounts: [...mounts, ...hostMounts],
  }
  return {
    ...plan,
    task: { ...task, spec: { ...task.spec, ContainerSpec } },
    image: { ...image, config: { ...image.config, env: [] } },
    env: HOST_ENVIRONMENT,
    files: [...(plan.files ?? []), script],
  }
}
