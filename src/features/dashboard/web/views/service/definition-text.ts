/** Describes the settings in a service's spec. The values of variables are never read. */
import { pluralise } from '../../../../../base/wording.ts'
import { formatGoDuration } from '../../../../../formats/quantity.ts'
import { memoryText } from '../../../../../formats/size-text.ts'
import type {
  ContainerSpec,
  FileTarget,
  MountSpec,
  ResourceSpec,
} from '../../../../../store/specs/spec.ts'
import type { Placement, RestartPolicy, UpdateConfig } from '../../../../../store/specs/spec.ts'

export interface MountedFile {
  readonly kind: 'secret' | 'config'
  readonly name: string
  readonly path: string
}

function joined(parts: readonly (string | false | 0 | undefined)[]): string {
  return parts.filter(Boolean).join(', ')
}

export function variableNames({ Env = [] }: ContainerSpec): string[] {
  return Env.map((variable) => variable.replace(/=[^]*/, ''))
}

function pathOf(directory: string, { Name }: FileTarget = { Name: '' }): string {
  return Name === '' || Name.startsWith('/') ? Name : directory + Name
}

export function mountedFiles({ Secrets = [], Configs = [] }: ContainerSpec): MountedFile[] {
  return [
    ...Secrets.map(({ SecretName: name, File }) => {
      return { kind: 'secret' as const, name, path: pathOf('/run/secrets/', File) }
    }),
    ...Configs.map(({ ConfigName: name, File }) => {
      return { kind: 'config' as const, name, path: pathOf('/', File) }
    }),
  ]
}

/** Driver options may contain passwords, so only the type of file system is shown. */
export function mountOptionsText({ ReadOnly, VolumeOptions, TmpfsOptions }: MountSpec): string {
  const { Subpath, DriverConfig, Labels = {} } = VolumeOptions ?? {}
  return joined([
    ReadOnly === true ? 'read-only' : 'writable',
    Subpath && `subpath ${Subpath}`,
    DriverConfig?.Options?.['type'] && `type ${DriverConfig.Options['type']}`,
    TmpfsOptions?.SizeBytes && memoryText(TmpfsOptions.SizeBytes),
    'skein.files' in Labels && 'files from skein deploy',
    Labels['skein.host-path'] && `ties the service to the node with ${Labels['skein.host-path']}`,
  ])
}

export function resourcesText(resources: ResourceSpec = {}): string {
  const { NanoCPUs, MemoryBytes, Pids, GenericResources = [] } = resources
  const text = joined([
    NanoCPUs && pluralise(NanoCPUs / 1e9, 'CPU'),
    MemoryBytes && memoryText(MemoryBytes),
    Pids && `${Pids} PIDs`,
    ...GenericResources.map(
      ({ DiscreteResourceSpec: item }) => item && `${item.Value} ${item.Kind}`,
    ),
  ])
  return text || 'none'
}

export function placementText({
  Constraints = [],
  Preferences = [],
  MaxReplicas,
}: Placement = {}): string {
  const text = joined([
    ...Constraints,
    ...Preferences.map(({ Spread }) => Spread && `spread over ${Spread.SpreadDescriptor}`),
    MaxReplicas && `at most ${MaxReplicas} per node`,
  ])
  return text || 'any node'
}

export function restartText({ Condition = 'any', Delay, MaxAttempts }: RestartPolicy = {}): string {
  if (Condition === 'none') return 'never'
  return joined([
    Condition === 'any' ? 'always' : 'on failure',
    Delay && `after ${formatGoDuration(Delay)}`,
    MaxAttempts && `at most ${pluralise(MaxAttempts, 'time')}`,
  ])
}

export function updateText({
  Parallelism,
  Delay,
  Order,
  FailureAction,
}: UpdateConfig = {}): string {
  return joined([
    Parallelism ? `${Parallelism} at a time` : 'all at once',
    Delay && `${formatGoDuration(Delay)} apart`,
    Order,
    FailureAction && `${FailureAction} on failure`,
  ])
}

export function healthcheckText({ Healthcheck: check }: ContainerSpec): string {
  const [type, ...words] = check?.Test ?? []
  if (type === 'NONE') return 'off'
  return joined([
    type === undefined ? 'the image’s, if any' : words.join(' '),
    check?.Interval && `every ${formatGoDuration(check.Interval)}`,
  ])
}
