/**
 * Reduces a project to what its containers get: once from the output of `docker compose config`, and
 * once from the specs that Skein would send. The first reduction uses none of Skein's parsers.
 */
import { posix } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { isSwarmError } from '../../src/base/errors.ts'
import { serviceBuilds, withBuiltImageNames } from '../../src/compose/builds.ts'
import { decodeSource } from '../../src/compose/decode-source.ts'
import { fileError } from '../../src/compose/errors.ts'
import type { FileAccess } from '../../src/compose/file-access.ts'
import { loadProject } from '../../src/compose/project.ts'
import { buildServiceSpec } from '../../src/compose/specs/service-spec.ts'
import { nameInSwarm } from '../../src/compose/stack-names.ts'
import { dependenciesOf } from '../../src/compose/start-order.ts'
import { fittedName } from '../../src/store/specs/object-names.ts'
import { publicationsOf } from '../../src/store/specs/published-addresses.ts'
import { expandVariable } from '../../src/store/specs/task-templates.ts'
import { sampleValues } from '../../src/store/specs/template-checks.ts'
import type { Project } from './projects.ts'

/** What Compose printed, as if the project were in `/top/shop` and the home were `/home`. */
export type Answer = { readonly config: Config } | { readonly error: string }
type Config = ReturnType<typeof JSON.parse>

export interface Verdict {
  readonly outcome:
    | 'same'
    | 'both refuse'
    | 'only Compose refuses'
    | 'Compose is ambiguous'
    | 'only the older Compose agrees'
    | 'only Skein refuses'
    | 'FAILED'
  readonly detail: string
}

export const DIRECTORY = '/top/shop'

/**
 * @param askOlder returns the answer of an older release. Compose 5.5 skips an entry that repeats
 * an overridden one, so that `A=1`, `A=2` and `A=1` in a chain of `extends` give 2.
 */
export function compare(project: Project, answer: Answer, askOlder?: () => Answer): Verdict {
  let found: object
  try {
    found = skeinMeaning(project)
  } catch (error) {
    const detail = String(error).replace(/^\w+: /, '')
    if (isSwarmError(error) && 'error' in answer) return { outcome: 'both refuse', detail }
    const isExplained = isSwarmError(error) && /^[^\s:]+:\d+: \S/.test(detail)
    return { outcome: isExplained ? 'only Skein refuses' : 'FAILED', detail }
  }
  if ('error' in answer) return { outcome: 'only Compose refuses', detail: answer.error }
  const lines = differences(composeMeaning(answer.config), found, '')
  if (lines.length === 0) return { outcome: 'same', detail: '' }
  const faults = lines.map((text) => contradiction(answer.config, text))
  if (!faults.includes(undefined))
    return { outcome: 'Compose is ambiguous', detail: faults[0] ?? '' }
  const older = askOlder?.() ?? { error: '' }
  const fields = (all: string[]): string[] => all.map((text) => text.replace(/: .*/, ''))
  const unsettled = fields(
    'error' in older ? lines : differences(composeMeaning(older.config), found, ''),
  )
  const isSettled = fields(lines).every(
    (field, index) => faults[index] || !unsettled.some((other) => field.startsWith(other)),
  )
  return {
    outcome: isSettled ? 'only the older Compose agrees' : 'FAILED',
    detail: lines.join('\n'),
  }
}

/** Explains a difference in a field for which Compose printed something that no container can have. */
function contradiction({ services }: Config, difference: string): string | undefined {
  const [, name = '', field] = /^\/services\/([^/]+)\/(\w+):/.exec(difference) ?? []
  const { [field ?? '']: value = [] } = services[name] ?? {}
  const repeats = (keys: string[]): boolean => new Set(keys).size < keys.length
  // Compose misreads a name without a value on a last line that has no line break.
  if (Object.hasOwn(value ?? {}, '')) return 'a variable or label has no name'
  if (field === 'secrets' && repeats(value.map(secretPath))) return 'two secrets have one path'
  if (field !== 'ports') return undefined
  const bound = value.filter(({ published }) => Number(published) > 0)
  const keys = bound.map((port) => line(port.host_ip, port.published, port.protocol))
  return repeats(keys) ? 'one port is published twice' : undefined
}

function differences(expected: Config, found: Config, path: string): string[] {
  if (isDeepStrictEqual(expected, found)) return []
  if (expected?.constructor !== Object || found?.constructor !== Object) {
    return [`${path}: Compose has ${JSON.stringify(expected)}, Skein has ${JSON.stringify(found)}`]
  }
  const keys = Object.keys({ ...expected, ...found })
  return keys.flatMap((key) => differences(expected[key], found[key], `${path}/${key}`))
}

const entries = (record: Config): [string, Config][] => Object.entries(record ?? {})
const sorted = (items: readonly string[] = []): string[] => [...new Set(items)].toSorted()
const pairs = (record: Config): string[] =>
  sorted(entries(record).flatMap(([name, value]) => (value === null ? [] : `${name}=${value}`)))
const ownLabels = (labels: Config): string[] =>
  pairs(labels).filter((label) => !/^(?:skein|com\.docker)\./.test(label))
const line = (...words: Config[]): string => words.map((word) => String(word || '-')).join(' ')
/** Compose rounds a fraction of a byte down, and Skein to the nearest byte. */
const pages = (bytes: unknown): number => Math.floor(Number(bytes) / 4096)
const absolute = (path: string, directory = '/'): string => posix.resolve(directory, path)

function composeMeaning(config: Config): object {
  const services = entries(config.services).map(([name, service]) => {
    const { image, build, deploy = {} } = service
    const { cpus = 0, memory } = deploy.resources?.limits ?? {}
    const dependencies = entries(service.depends_on).filter(([other]) => other in config.services)
    const networks = entries(service.networks).map(([key, network]) =>
      line(fittedName('networks', config.networks[key].name), ...sorted(network?.aliases)),
    )
    const secrets = service.secrets?.map((entry) => {
      const { name: secret, file } = config.secrets[entry.source]
      return line(secret, file, secretPath(entry), parseInt(entry.mode ?? '444', 8))
    })
    const meaning = {
      ...composeContainer(service),
      image,
      build: build && line(build.context, build.target, ...pairs(build.args)),
      labels: [pairs(service.labels), pairs(deploy.labels)],
      dependencies: sorted(dependencies.map(([other, { condition }]) => line(other, condition))),
      networks: sorted(networks),
      ports: sorted(service.ports?.flatMap(composePorts)),
      mounts: sorted(composeMounts(service, config)),
      secrets: sorted(secrets),
      restart: composeRestart(service),
      replicas: deploy.replicas,
      limits: line(Math.round(cpus * 1e9), pages(memory)),
    }
    return [name, meaning]
  })
  return { name: config.name, services: Object.fromEntries(services) }
}

function composeContainer(service: Config): object {
  const { healthcheck: check = {}, entrypoint, user, working_dir: directory, tty, init } = service
  const command = service.command ?? []
  const times = [check.interval, check.timeout, check.start_period].map(nanoseconds)
  const ulimits = entries(service.ulimits).map(([key, limit]) =>
    typeof limit === 'number' ? line(key, limit, limit) : line(key, limit.soft, limit.hard),
  )
  return {
    process: entrypoint?.join('') === '' ? [command, []] : [entrypoint ?? [], command],
    environment: pairs(service.environment),
    health: check.disable ? line('NONE', 0, 0, 0, 0) : line(check.test, check.retries, ...times),
    settings: line(user, directory, tty, init, service.read_only),
    grace: nanoseconds(service.stop_grace_period),
    capabilities: sorted(service.cap_add?.map((capability) => `CAP_${capability.trim()}`)),
    dns: [...new Set(service.dns)],
    hosts: sorted(service.extra_hosts),
    sysctls: pairs(service.sysctls),
    ulimits: sorted(ulimits),
    logging: line(service.logging?.driver, ...pairs(service.logging?.options)),
  }
}

function nanoseconds(text: string | undefined): number | undefined {
  const units = { h: 3600e9, m: 60e9, s: 1e9, ms: 1e6, µs: 1e3, ns: 1 }
  const parts = text?.matchAll(/([\d.]+)([^\d.]+)/g)
  return parts?.reduce(
    (sum, [, amount, unit = '']) => sum + Math.round(Number(amount) * units[unit]),
    0,
  )
}

/** Docker takes one port of a published range. Skein publishes all, as its reference says. */
function composePorts({ host_ip: address, published = '0', target, protocol }: Config): string[] {
  const [first, last = first] = published.split('-').map(Number)
  return Array.from({ length: last - first + 1 }, (_, index) =>
    line(address, first + index, target, protocol),
  )
}

function composeMounts(
  { volumes = [], tmpfs = [], shm_size: size }: Config,
  config: Config,
): string[] {
  const inMemory = [...tmpfs, ...(size ? [`/dev/shm:size=${size}`] : [])].map((entry) =>
    entry.replace('=1m', `=${2 ** 20}`).split(':size='),
  )
  return [
    ...volumes.map(({ type, source, target, read_only: isReadOnly }) =>
      line(
        type,
        type === 'bind' ? absolute(source) : config.volumes?.[source]?.name,
        absolute(target),
        isReadOnly,
      ),
    ),
    ...Array.from(new Map(inMemory as [string, string][]), ([target, bytes]) =>
      line('tmpfs', pages(bytes), target, false),
    ),
  ]
}

function secretPath({ source, target = source }: Config): string {
  return absolute(target, '/run/secrets')
}

/** Without a policy, Skein restarts after a failure, as its reference says. */
function composeRestart({ restart, deploy }: Config): string {
  const [name, attempts] = (restart || 'on-failure').split(':')
  const {
    condition,
    max_attempts: most,
    delay,
  } = deploy?.restart_policy ?? { condition: name, max_attempts: Number(attempts) }
  const synonyms = { always: 'any', 'unless-stopped': 'any', no: 'none' }
  return line(synonyms[condition] ?? condition, most, nanoseconds(delay))
}

function skeinMeaning({ files, environment }: Project): object {
  const textOf = (path: string): string | undefined =>
    files[posix.relative(DIRECTORY, absolute(path, DIRECTORY))]
  const readBytes = (path: string): Buffer => {
    const text = textOf(path)
    if (text === undefined) throw fileError(path, 'no such file')
    return Buffer.from(text)
  }
  const access: FileAccess = {
    workingDirectory: () => DIRECTORY,
    kindOf: (path) => (textOf(path) === undefined ? undefined : 'file'),
    readText: (path, options) => decodeSource(readBytes(path), path, options),
    readBytes,
  }
  const { name, loaded } = loadProject({ access, environment: { ...environment, HOME: '/home' } })
  const stack = withBuiltImageNames(loaded.stack, name)
  const secrets = new Map(
    entries(stack.secrets).map(([key, secret]) => [
      nameInSwarm(name, key, secret),
      secret.file ?? '',
    ]),
  )
  return loaded.withLocation(() => {
    const builds = serviceBuilds(loaded, undefined)
    const services = Object.keys(stack.services).map((key) => {
      const spec = buildServiceSpec(key, { stack, name, secrets, configs: new Map() })
      const recipe = builds.find(({ service }) => service === key)?.recipe
      const meaning = {
        ...specMeaning(spec, key),
        // Compose prints no name for an image that it would name itself.
        image: loaded.stack.services[key]?.image && spec.Labels?.['com.docker.stack.image'],
        build: recipe && line(recipe.context, recipe.target, ...pairs(recipe.args)),
        dependencies: sorted(
          dependenciesOf(stack.services, key).map((other) => line(other.name, other.condition)),
        ),
      }
      return [key, meaning]
    })
    return { name, services: Object.fromEntries(services) }
  })
}

function specMeaning(spec: Config, name: string): object {
  const {
    ContainerSpec: container,
    RestartPolicy: restart,
    Resources,
    LogDriver,
    Networks,
  } = spec.TaskTemplate
  const {
    Healthcheck: check = {},
    Env = [],
    Mounts = [],
    Secrets = [],
    Hosts = [],
    Ulimits = [],
  } = container
  const source = ({ Source, TmpfsOptions }: Config): unknown =>
    Source?.startsWith('/')
      ? absolute(Source)
      : (Source?.replace(/.*-[\da-f]{8}-1$/, '') ?? pages(TmpfsOptions?.Options[0]?.[1]))
  return {
    process: [container.Command ?? [], container.Args ?? []],
    environment: sorted(
      Env.filter((entry) => entry.includes('=')).map((entry) =>
        expandVariable(entry, sampleValues(spec)),
      ),
    ),
    labels: [ownLabels(container.Labels), ownLabels(spec.Labels)],
    networks: sorted(
      Networks.map(({ Target, Aliases }) =>
        line(Target, ...sorted(Aliases).filter((alias) => alias !== name)),
      ),
    ),
    ports: sorted(
      publicationsOf(spec).map(({ address, port }) =>
        line(address, port.PublishedPort, port.TargetPort, port.Protocol ?? 'tcp'),
      ),
    ),
    mounts: sorted(
      Mounts.map((mount) =>
        line(mount.Type, source(mount), absolute(mount.Target), mount.ReadOnly),
      ),
    ),
    secrets: sorted(
      Secrets.map(({ SecretName, SecretID, File }) =>
        line(SecretName, SecretID, absolute(File.Name, '/run/secrets'), File.Mode),
      ),
    ),
    health: line(check.Test, check.Retries, check.Interval, check.Timeout, check.StartPeriod),
    restart: line(restart.Condition, restart.MaxAttempts, restart.Delay),
    replicas: spec.Mode.Replicated.Replicas,
    limits: line(Resources.Limits?.NanoCPUs, pages(Resources.Limits?.MemoryBytes)),
    settings: line(
      container.User,
      container.Dir,
      container.TTY,
      container.Init,
      container.ReadOnly,
    ),
    grace: container.StopGracePeriod,
    capabilities: container.CapabilityAdd ?? [],
    dns: [...new Set(container.DNSConfig?.Nameservers)],
    hosts: sorted(Hosts.map((entry) => entry.replace(/^(.*) (.*)$/s, '$2=$1'))),
    sysctls: pairs(container.Sysctls),
    ulimits: sorted(Ulimits.map(({ Name, Soft, Hard }) => line(Name, Soft, Hard))),
    logging: line(LogDriver?.Name, ...pairs(LogDriver?.Options)),
  }
}
