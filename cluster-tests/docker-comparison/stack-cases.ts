/** Stack files whose merged and interpolated form is compared with that of Docker's tools. */
import { parse } from 'yaml'

/** The shell's variables. */
export const VARIABLES = { SET: 'x', EMPTY: '', MODE: '0440', PORT: '8080' }

/** Files that the cases refer to. */
export const SHARED_FILES = {
  'a.env': 'A=a\nB=a\nSET=\n',
  'b.env': 'B=b\nC=b\n',
  'quoted.env': 'A="a b"\nB=b # note\n',
  'lib/base.env': 'L=lib\n',
  'lib/base.yml': `services:
  root: {image: "root:\${SET}", volumes: ["./data:/data"], env_file: base.env, user: a}
  base: {extends: root, ports: ["81:81"], environment: {A: base}}
`,
}

/** The options of the service `web` in the first stack file, and in a second one if there is one. */
export const CASES: Readonly<Record<string, readonly [string, string?]>> = {
  defaults: ['environment: {A: "${NONE:-a}${EMPTY:-b}${EMPTY-c}${SET:-d}", B: "$$SET $SET"}'],
  alternatives: ['environment: {A: "${SET:+a}${EMPTY:+b}${EMPTY+c}${NONE+d}"}'],
  'nested defaults': ['environment: {A: "${NONE:-${EMPTY:-$SET}}"}'],
  'required variable': ['environment: {A: "${EMPTY:?}"}'],
  'unclosed variable': ['environment: {A: "${SET"}'],
  'lone dollar': ['environment: {A: "[ $? = 0 ] $1 $(date) 5$"}'],
  'dash after a variable': ['environment: {A: $SET-web}'],
  numbers: ['environment: {A: 0440, B: 1.10, C: 0x10, D: 1e3, E: 22:22}'],
  boolean: ['environment: {A: true}'],
  'names without a value': ['environment: [SET, NONE]'],
  'empty value': ['environment: {SET: ""}'],
  'empty value in env_file': ['env_file: a.env'],
  'quotes in env_file': ['env_file: quoted.env'],
  'empty published port': ['ports: ["${EMPTY}:80", "${PORT}:81", "0:82"]'],
  'numeric modes': ['secrets: [{source: a, mode: 0440}, {source: b, mode: 256}]'],
  'quoted mode': ['secrets: [{source: a, mode: "0440"}]'],
  'mode from a variable': ['secrets: [{source: a, mode: "${MODE}"}]'],
  'extends in the same file': ['extends: other, environment: {B: web}, dns: [10.0.0.2]'],
  'extends from another file': [
    'extends: {file: lib/base.yml, service: base}, ports: ["82:82"], user: !reset null',
  ],
  'circular extends': ['extends: web'],
  scalars: ['user: a, hostname: a, working_dir: /a', 'user: b, working_dir: /b'],
  'empty scalar': ['user: a', 'user: ""'],
  commands: ['command: [a, b], entrypoint: a', 'command: c, entrypoint: [b, c]'],
  'empty command': ['command: [a]', 'command: []'],
  'null entrypoint': ['entrypoint: [a]', 'entrypoint: null'],
  'mappings written as lists': [
    'environment: [A=1, B=1], labels: {a: "1"}, sysctls: [a.b=1]',
    'environment: {B: 2}, labels: [b=2], sysctls: {a.b: 2}',
  ],
  'variable unset by a later file': ['environment: {A: 1}', 'environment: [A]'],
  'env_file in both files': ['env_file: b.env', 'env_file: lib/base.env'],
  'env_file after environment': ['environment: {B: first}', 'env_file: b.env'],
  lists: [
    'dns: 10.0.0.1, dns_search: [a], cap_add: [CHOWN], extra_hosts: ["a:10.0.0.1"]',
    'dns: [10.0.0.2], dns_search: b, cap_add: [KILL], extra_hosts: {a: 10.0.0.2}',
  ],
  'repeated entries': ['dns: [10.0.0.1], cap_add: [KILL]', 'dns: [10.0.0.1], cap_add: [KILL]'],
  placement: [
    'deploy: {replicas: 2, placement: {constraints: [a==b], preferences: [{spread: a}]}}',
    'deploy: {replicas: 0, placement: {constraints: [c==d], preferences: [{spread: b}]}}',
  ],
  ports: ['ports: ["80:80", "53:53/udp"]', 'ports: ["80:80", "443:443"]'],
  'ports of two protocols': ['ports: ["53:53/udp"]', 'ports: ["53:53"]'],
  'unpublished ports': ['ports: ["80", "81"]', 'ports: ["80", "82"]'],
  'port with a new target': ['ports: ["80:80"]', 'ports: ["80:81"]'],
  mounts: ['volumes: ["/a:/a:ro", "/b:/b"]', 'volumes: ["/c:/a", "/d:/d"]'],
  'secret at a second target': ['secrets: [a]', 'secrets: [{source: a, target: copy}]'],
  'config with the same target': [
    'configs: [{source: a, target: /site}]',
    'configs: [{source: b, target: /site}]',
  ],
  healthcheck: [
    'healthcheck: {test: [CMD, a], retries: 2}',
    'healthcheck: {test: [CMD, b], interval: 5s}',
  ],
  'logging options': [
    'logging: {driver: local, options: {a: a}}',
    'logging: {driver: local, options: {b: b}}',
  ],
  'logging driver': ['logging: {driver: local, options: {a: a}}', 'logging: {driver: none}'],
  ulimits: [
    'ulimits: {nofile: {soft: 1, hard: 2}, nproc: 3}',
    'ulimits: {nofile: {soft: 4, hard: 5}}',
  ],
  aliases: ['networks: {default: {aliases: [a]}}', 'networks: {default: {aliases: [b]}}'],
  reset: [
    'ports: ["80:80"], environment: {A: 1, B: 1}, env_file: b.env',
    'ports: !reset [], environment: {A: !reset null}, env_file: !reset []',
  ],
  override: [
    'ports: ["80:80"], labels: {a: a}',
    'ports: !override ["81:81"], labels: !override {b: b}',
  ],
}

/** Returns the text of a case's stack files. */
export function stackFiles([first, second]: readonly [string, string?]): string[] {
  const base = `version: "3.9"
services:
  web: {image: web, ${first}}
  other: {image: other, environment: {A: other, B: other}, dns: [10.0.0.1]}
secrets: {a: {file: a.env}, b: {file: b.env}}
configs: {a: {file: a.env}, b: {file: b.env}}
`
  return second === undefined ? [base] : [base, `version: "3.9"\nservices:\n  web: {${second}}\n`]
}

type Entry = Readonly<Record<string, string | number | boolean | undefined>>

/** Formats the entries of the lists that each tool prints in its own way. */
const ENTRY_FORMATS: Readonly<Record<string, (entry: never) => string>> = {
  ports: ({ published = 0, target, protocol }: Entry) => `${published}:${target}/${protocol}`,
  volumes: ({ source, target, read_only }: Entry) => `${source}:${target}${read_only ? ':ro' : ''}`,
  secrets: formatFile,
  configs: formatFile,
  extra_hosts: (entry: string) => entry.replace('=', ':'),
}

function formatFile({ source, target = source, mode }: Entry): string {
  const octal = typeof mode === 'number' ? `0${mode.toString(8)}` : mode
  return [source, String(target).replace('/run/secrets/', ''), octal ?? []].flat().join(':')
}

/** Reads the service `web` from a tool's output, in a form that does not depend on the tool. */
export function webService(output: string): object {
  const { services } = parse(output) as { services: { web: Record<string, unknown> } }
  const { env_file: _alreadyRead, ...web } = services.web
  const entries = Object.entries(web).flatMap(([name, value]) => {
    const isDefault = ['null', '[]', '{}', '{"default":null}'].includes(JSON.stringify(value))
    if (isDefault) return []
    const format = ENTRY_FORMATS[name]
    return [[name, format ? (value as never[]).map(format).toSorted() : value] as const]
  })
  return Object.fromEntries(entries)
}
