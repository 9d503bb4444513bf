/**
 * `--secret` and `--config` of services, in docker's short and long form, and the references that
 * come of them: a spec names a secret or config by name and id. Source: docker `opts.SecretOpt`,
 * `service.ParseSecrets`, in their behaviour.
 */
import type {
  ConfigReference,
  ContainerSpec,
  FileTarget,
  SecretReference,
} from '../../store/specs/spec.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError, EXIT_WRONG_FLAG } from '../parser/command.ts'
import { filterQuery } from '../client/swarm-api.ts'
import type { SwarmApi } from '../client/swarm-api.ts'

/** Readable by everybody in the container. */
const MODE_DEFAULT = '0444'

/** Most that permissions can be. */
const MODE_MAX = 0o7777

/** What a flag asks for, before its id is known. */
interface AskedFile {
  readonly name: string
  readonly target: FileTarget
}

/** Secrets and configs as a container's spec names them. */
export interface FoundFiles {
  readonly secrets: readonly SecretReference[]
  readonly configs: readonly ConfigReference[]
}

type Kind = 'secret' | 'config'

/** `NAME`, or `source=NAME,target=PATH,uid=1000,gid=1000,mode=0400`. @throws CommandError */
export function parseFile(text: string, kind: Kind): AskedFile {
  const fields = /[,=]/.test(text) ? longForm(text, kind) : { source: text }
  const { source = '', target = '', uid = '0', gid = '0', mode = MODE_DEFAULT } = fields
  if (source === '') throw wrong(text, kind, 'source is required')
  const Mode = modeOf(mode)
  if (Mode === undefined) throw wrong(text, kind, `invalid mode specified: "${mode}"`)
  return {
    name: source,
    target: { Name: target === '' ? source : target, UID: uid, GID: gid, Mode },
  }
}

const FIELDS = ['source', 'target', 'uid', 'gid', 'mode'] as const

function longForm(text: string, kind: Kind): { [name in (typeof FIELDS)[number]]?: string } {
  const entries = text.split(',').map((field) => {
    const [key = '', ...value] = field.split('=')
    if (key === '' || value.length === 0) {
      throw wrong(text, kind, `invalid field '${field}' must be a key=value pair`)
    }
    const name = FIELDS.find((one) => one === key.toLowerCase().replace(/^src$/, 'source'))
    if (name === undefined) throw wrong(text, kind, `invalid field in ${kind} request: ${key}`)
    return [name, value.join('=')] as const
  })
  return Object.fromEntries(entries)
}

/** Go's numbers: `0444` and `0o444` are octal, `292` is decimal. */
function modeOf(text: string): number | undefined {
  const octal = /^0o?([0-7]+)$/i.exec(text)?.[1]
  const mode = octal === undefined ? Number(text) : parseInt(octal, 8)
  const isNumber = octal !== undefined || /^(?:[1-9]\d*|0|0x[\da-f]+|0b[01]+)$/i.test(text)
  return isNumber && mode <= MODE_MAX ? mode : undefined
}

function wrong(text: string, kind: Kind, reason: string): CommandError {
  return new CommandError(`invalid argument "${text}" for "--${kind}" flag: ${reason}`, {
    exitCode: EXIT_WRONG_FLAG,
    showUsage: true,
  })
}

/** What `--secret` and `--config`, or with `-add` those of an update, name. @throws CommandError */
export async function findFiles(
  api: SwarmApi,
  given: Arguments,
  suffix: '' | '-add' = '',
): Promise<FoundFiles> {
  const asked = (kind: Kind): readonly AskedFile[] => {
    return given.list(`${kind}${suffix}`).map((text) => parseFile(text, kind))
  }
  const [secrets, configs] = [asked('secret'), asked('config')]
  const secretIds = await idsOf(api, 'secret', secrets)
  const configIds = await idsOf(api, 'config', configs)
  return {
    secrets: secrets.map(({ name, target }) => {
      return { File: target, SecretID: secretIds.get(name) ?? '', SecretName: name }
    }),
    configs: configs.map(({ name, target }) => {
      return { File: target, ConfigID: configIds.get(name) ?? '', ConfigName: name }
    }),
  }
}

/** Ids by name. @throws CommandError when one is not there */
async function idsOf(
  api: SwarmApi,
  kind: Kind,
  asked: readonly AskedFile[],
): Promise<ReadonlyMap<string, string>> {
  if (asked.length === 0) return new Map()
  const names = [...new Set(asked.map(({ name }) => name))]
  const found = await api.files(`${kind}s`, filterQuery({ names }))
  const ids = new Map(found.map(({ ID, Spec }) => [Spec.Name, ID]))
  const missing = names.find((name) => !ids.has(name))
  if (missing !== undefined) throw new CommandError(`${kind} not found: ${missing}`)
  return ids
}

/** The members of a container's spec that name files; none are left out. */
export function filesMember({ secrets, configs }: FoundFiles): Partial<ContainerSpec> {
  return {
    ...(secrets.length === 0 ? {} : { Secrets: secrets }),
    ...(configs.length === 0 ? {} : { Configs: configs }),
  }
}

/** What an update makes of them: what is added takes the place of what has its target. */
export function changedFiles(
  given: Arguments,
  { Secrets, Configs }: ContainerSpec,
  { secrets, configs }: FoundFiles,
): Partial<ContainerSpec> {
  const [goneSecrets, goneConfigs] = [given.list('secret-rm'), given.list('config-rm')]
  return {
    ...(goneSecrets.length + secrets.length === 0
      ? {}
      : { Secrets: merged(Secrets, secrets, (one) => goneSecrets.includes(one.SecretName)) }),
    ...(goneConfigs.length + configs.length === 0
      ? {}
      : { Configs: merged(Configs, configs, (one) => goneConfigs.includes(one.ConfigName)) }),
  }
}

function merged<T extends { readonly File?: FileTarget }>(
  before: readonly T[] | undefined,
  added: readonly T[],
  isGone: (one: T) => boolean,
): readonly T[] {
  const targets = new Set(added.map(({ File: file }) => file?.Name))
  const kept = (before ?? []).filter((one) => !isGone(one) && !targets.has(one.File?.Name))
  return [...kept, ...added]
}
