/** Replaces the parts of the answers that differ between runs or hosts with placeholders. */
import type { Answers } from './scenario.ts'

/** Fields that depend on the host or on timing. Only their types are kept. */
const VARIABLE_FIELDS = [
  /\.(?:Index|PID|Pid|AgeMs|Health\.Log|Autoscaling\.Reason)$/,
  /\.(?:TrustRoot|CertIssuerPublicKey|Fingerprint|Token|Status\.Branch)$/,
  /\.(?:Size|SizeBytes|DiskUsedBytes|DiskSizeBytes|NCPU|MemTotal|Description\.Resources\.\w+)$/,
  /\.(?:Arch|[Aa]rchitecture|GoVersion|KernelVersion|OperatingSystem|OSVersion)$/,
  /\.(?:MountLabel|ProcessLabel|AppArmorProfile|CgroupnsMode|HostConfig\.Runtime)$/,
  /\/version body\.Components\[2\]\.(?:Version|Details\.Reason)$/,
  /\/info body\.(?:\w+Limit|CpuCfs\w+|CPU\w+|Cgroup\w+|IPv4Forwarding|\w+Proxy)$/,
  /\/info body\.(?:DriverStatus|Labels|Runtimes|DefaultRuntime)$/,
  /\.Engine\.Labels$/,
]

/** Fields that are null or absent on some hosts. They are left out. */
const OPTIONAL_FIELDS = [
  /\.(?:OomKillDisable|KernelMemoryTCP|[Vv]ariant)$/,
  /\/info body\.(?:Warnings|SecurityOptions)$/,
  // Present if the dashboard has not been built.
  /\/ui\/tokens \S+ body\.Warning$/,
]

/** Kinds of problems, warnings and masked paths that only some hosts have. They are left out. */
const HOST_ITEMS = /^(?:node-limited|disk-nearly-full)$|^node n1: |\/thermal_throttle$/

/** Lists whose order depends on random IDs or on timing. */
const UNORDERED = /GET \/(?:services|tasks|containers\/json)(?:\?\S*)? body$/

const VARIABLE_TEXT: readonly (readonly [RegExp, string])[] = [
  [/2\d{3}-\d\d-\d\dT\d\d:\d\d:\d\dZ/g, '<time in seconds>'],
  [/2\d{3}-02-29T00:00:00\.000Z/g, '<leap day>'],
  [/2\d{3}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z/g, '<time>'],
  [/(?:less than a|about a|\d+) (?:second|minute|year)s?(?= ago| \(healthy|$)/gi, '<duration>'],
  [/SWMTKN-1-\w{50}-\w{25}|(?<=#key=)\w{40}/g, '<token>'],
  [/\b[\da-f]{64}\b/g, '<hash>'],
  [/\b[\da-z]{25}\b/g, '<id>'],
  [/^[\da-f]{12}$/g, '<short hash>'],
  [/^(?:[\da-f]{2}:){5}[\da-f]{2}$/g, '<MAC address>'],
  [/(?<=platform linux\/)[\w/]+/g, '<architecture>'],
  [/(?<=invalid JSON: ).*/g, '<message from Node>'],
]

export function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

/** Returns the path of a field, such as `errors: GET /missing body.message`. */
export function fieldPath(parent: string, key: string): string {
  if (parent === '') return `${key} `
  return parent.endsWith(' ') ? parent + key : `${parent}.${key}`
}

/** The ID of a named object becomes `<id of NAME>`, so references between objects are compared. */
export function normalise(answers: Answers, version: string): Answers {
  let json = JSON.stringify(answers).replaceAll(`"${version}"`, '"<version>"')
  const names = [...namedIds(answers)]
  for (const [id, name] of names.filter(([{ length }]) => length > 12)) {
    json = json.replaceAll(id, `<id of ${name}>`)
  }
  for (const [id, name] of names) {
    json = json.replaceAll(new RegExp(`${id.slice(0, 12)}\\b`, 'g'), `<short id of ${name}>`)
  }
  return normaliseValue('', JSON.parse(json)) as Answers
}

function* namedIds(value: unknown): Generator<[id: string, name: string]> {
  if (typeof value !== 'object' || value === null) return
  const { ID, Id, Name, Names, Spec } = value as Record<string, unknown>
  const id = ID ?? Id
  const name: unknown = isObject(Spec) ? Spec['Name'] : Array.isArray(Names) ? Names[0] : Name
  if (typeof id === 'string' && typeof name === 'string' && /^\w{12,}$/.test(id)) {
    yield [id, name.replace('/', '').replace(`.${id}`, '')]
  }
  for (const member of Object.values(value)) yield* namedIds(member)
}

function normaliseValue(path: string, value: unknown): unknown {
  if (value === null) return null
  if (VARIABLE_FIELDS.some((field) => field.test(path))) {
    return `<${Array.isArray(value) ? 'array' : typeof value}>`
  }
  if (typeof value === 'string') {
    // This is the first release of the newest format, which can be older than the running release.
    if (path.endsWith('/upgrade body.Release')) return value.replace(/^\d+\.\d+\.\d+$/, '<version>')
    return VARIABLE_TEXT.reduce((text, [pattern, name]) => text.replace(pattern, name), value)
  }
  if (typeof value === 'number' && path.endsWith('.Created') && String(value).length === 10) {
    return '<Unix time>'
  }
  if (Array.isArray(value)) return normaliseList(path, value)
  if (!isObject(value)) return value
  return Object.fromEntries(
    Object.entries(value)
      .filter(([key]) => !OPTIONAL_FIELDS.some((field) => field.test(fieldPath(path, key))))
      .map(([key, member]) => [key, normaliseValue(fieldPath(path, key), member)]),
  )
}

function normaliseList(path: string, list: readonly unknown[]): unknown[] {
  const idOf = (item: unknown): string => String(isObject(item) && (item['ID'] ?? item['Id']))
  const items = list.filter(
    (item) => !HOST_ITEMS.test(String(isObject(item) ? item['Kind'] : item)),
  )
  if (UNORDERED.test(path)) items.sort((a, b) => (idOf(a) < idOf(b) ? -1 : 1))
  return items.map((item, index) => normaliseValue(`${path}[${index}]`, item))
}
