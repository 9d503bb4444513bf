/** Builds a container's `Config`: its own settings, completed with the defaults of its image. */
import type { ImageDetails, ImageSettings } from '../../image/interfaces.ts'
import type { ContainerSpec } from '../../store/specs/spec.ts'
import { containerLabels } from '../../containers/container-state.ts'
import type { NodeContainer } from '../../containers/interfaces.ts'
import type { ContainerDetails } from '../../containers/inspector-interfaces.ts'
import { exposedPorts } from './port-json.ts'
import { domainNameOf } from '../../store/specs/name-settings.ts'

interface ConfigJson extends ReturnType<typeof processJson> {
  readonly Hostname: string
  readonly Domainname: string
  readonly AttachStdin: boolean
  readonly AttachStdout: boolean
  readonly AttachStderr: boolean
  readonly Tty: boolean
  readonly OpenStdin: boolean
  readonly StdinOnce: boolean
  readonly OnBuild: readonly string[] | null
  readonly Env: readonly string[]
  readonly Image: string
  readonly Labels: Readonly<Record<string, string>>
  readonly Volumes: object | null
  readonly ExposedPorts: object | undefined
}

/** `image` is undefined if the node no longer has it. */
export function configJson(
  container: NodeContainer,
  image: ImageDetails | undefined,
  details: ContainerDetails,
): ConfigJson {
  const { task, local } = container
  const { ContainerSpec: spec } = task.spec
  const defaults = imageDefaults(container, image)
  const ports = exposedPorts(container, image)
  return {
    Domainname: domainNameOf(spec),
    AttachStdin: false,
    AttachStdout: false,
    AttachStderr: false,
    StdinOnce: false,
    OnBuild: null,
    ...local?.asked.config,
    Hostname: hostnameOf(container, details),
    Tty: spec.TTY === true,
    OpenStdin: spec.OpenStdin === true,
    Env: environment(details.settings?.env ?? spec.Env ?? [], defaults.Env ?? []),
    Image: spec.Image,
    Volumes: merged(defaults.Volumes, local?.asked.config['Volumes']) ?? null,
    Labels: containerLabels(task, image),
    ExposedPorts: merged(Object.fromEntries(ports.map((port) => [port, {}]))),
    ...processJson(spec, defaults),
  }
}

export function hostnameOf({ id, task }: NodeContainer, { settings }: ContainerDetails): string {
  return settings?.hostname ?? task.spec.ContainerSpec.Hostname ?? id.slice(0, 12)
}

function processJson(spec: ContainerSpec, defaults: ImageSettings) {
  // An empty or zero setting of a health check means that the image's applies.
  const check = Object.entries(spec.Healthcheck ?? {}).filter(([, value]) =>
    Array.isArray(value) ? value.length > 0 : value !== 0,
  )
  return {
    User: spec.User || defaults.User || '',
    WorkingDir: spec.Dir || defaults.WorkingDir || '',
    ...entrypointAndCmd(spec, defaults),
    Healthcheck: merged(defaults.Healthcheck, Object.fromEntries(check)),
    StopSignal: spec.StopSignal || defaults.StopSignal || undefined,
  }
}

/** Returns the full command line. */
export function commandOf(
  { task, local }: NodeContainer,
  image: ImageDetails | undefined,
): readonly string[] {
  if (local !== undefined) return local.command
  const { Entrypoint, Cmd } = entrypointAndCmd(task.spec.ContainerSpec, image?.config ?? {})
  return [...(Entrypoint ?? []), ...(Cmd ?? [])]
}

/** A standalone container keeps a copy of the main defaults, in case its image is damaged. */
function imageDefaults({ local }: NodeContainer, image: ImageDetails | undefined): ImageSettings {
  if (image !== undefined || local === undefined) return image?.config ?? {}
  const { env, entrypoint, command, user: User, workingDirectory: WorkingDir } = local.image
  return { Env: [...env], Entrypoint: [...entrypoint], Cmd: [...command], User, WorkingDir }
}

/** Returns the entrypoint and arguments. Overriding the entrypoint drops the image's arguments. */
function entrypointAndCmd(
  { Command: command = [], Args: args = [] }: ContainerSpec,
  defaults: ImageSettings,
): { readonly Entrypoint: readonly string[] | null; readonly Cmd: readonly string[] | null } {
  const { Entrypoint = null, Cmd = null } = command.length > 0 ? { Entrypoint: command } : defaults
  return { Entrypoint, Cmd: args.length > 0 ? args : Cmd }
}

/** Returns the container's environment, followed by the image's variables that it does not set. */
function environment(own: readonly string[], inherited: readonly string[]): string[] {
  const overridden = new Set(own.map((entry) => entry.split('=')[0]))
  return [...own, ...inherited.filter((entry) => !overridden.has(entry.split('=')[0]))]
}

/** Merges objects. Returns undefined if the result is empty. */
function merged(...objects: readonly unknown[]): object | undefined {
  const result = Object.assign({}, ...objects) as object
  return Object.keys(result).length === 0 ? undefined : result
}
