/** Tests the specs that a file produces when it has the meaning that it has in Compose. */
import { readFileSync } from 'node:fs'
import { basename } from 'node:path'
import test from 'ava'
import { defined } from '../../base/assert.ts'
import { taskTraits } from '../../policy/admission/task-traits.ts'
import { LATEST_FORMAT } from '../../store/format.ts'
import { featuresAt } from '../../store/features.ts'
import { tmpfsOptions } from '../../store/specs/mount-options.ts'
import { withRunOptions } from '../../store/specs/run-options.ts'
import { formatForLabels } from '../../store/specs/service-labels.ts'
import type { ContainerSpec, ServiceSpec, TaskSpec } from '../../store/specs/spec.ts'
import { expandMount, expandVariable } from '../../store/specs/task-templates.ts'
import { sampleValues } from '../../store/specs/template-checks.ts'
import { needsHostAccess } from '../../store/tables/node-devices.ts'
import { loadStack, type LoadedStack } from '../load.ts'
import { localFiles } from '../local-files.ts'
import { stackFile } from '../schema.ts'
import { networkSpecs } from '../specs/object-specs.ts'
import { buildServiceSpec } from '../specs/service-spec.ts'
import { COMPOSE_KEYS } from './keys.ts'

type Texts = Readonly<Record<string, string>>

const FILES: Texts = {
  'profile.json': '{ "defaultAction": "SCMP_ACT_ALLOW" }',
  'one.env': 'export A="a b" # note\nB=$A\nC=\'$A\'\nSHELL_A=file\nD=$SHELL_A\nSHELL_B\nUNSET',
  'two.env': 'E=$SHELL_A # note',
}

/** Each service takes one line, starting at line 2. */
function load(services: Texts, rest = ''): LoadedStack {
  const lines = Object.entries(services).map(([name, keys]) => `  ${name}: {image: x, ${keys}}`)
  const files: Texts = { ...FILES, 'c.yml': ['services:', ...lines, rest].join('\n') }
  return loadStack(['c.yml'], {
    dialect: 'compose',
    environment: { SHELL_A: 'shell', SHELL_B: 'b' },
    access: {
      ...localFiles,
      kindOf: (path) => (basename(path) in files ? 'file' : undefined),
      readText: (path) => defined(files[basename(path)], path),
    },
  })
}

function specOf({ stack }: LoadedStack, name = 'web'): ServiceSpec {
  return buildServiceSpec(name, { stack, name: 's', secrets: new Map(), configs: new Map() })
}

const task = (web: string): TaskSpec => specOf(load({ web })).TaskTemplate
const container = (web: string): ContainerSpec => task(web).ContainerSpec
const read = (path: string): string => readFileSync(new URL(path, import.meta.url), 'utf8')
const subjects = (lines: readonly string[]): string[] =>
  lines.map((line) => line.split(': ', 2).join(' '))

test('the table and the parser cover every key of the Compose specification', (t) => {
  for (const [, parent = '', names = ''] of read('../testdata/compose-keys.txt').matchAll(
    /^(\S*): (.*)$/gm,
  )) {
    for (const name of names.split(' ')) {
      const parts = [...parent.split('.').filter(Boolean), name]
      const listed = parts.slice(0, parts[0] === 'services' ? 3 : 1).join('.')
      t.true(COMPOSE_KEYS.has(listed.replace('[]', '')), listed)
      const file = parts.reduceRight<unknown>(
        (inner, part) =>
          part.endsWith('[]')
            ? { [part.slice(0, -2)]: [inner] }
            : { [part.replace('*', 'a')]: inner },
        null,
      )
      t.notRegex(
        stackFile.safeParse(file).error?.message ?? '',
        /unknown option|invalid_type/,
        parts.join('.'),
      )
    }
  }
})

test('the reference lists every key in the section for its outcome', (t) => {
  const sections = read('../../../docs/reference/compose.md').split(/^## /m)
  const titles = {
    works: 'Supported',
    irrelevant: 'Ignored',
    ignored: 'Ignored',
    refused: 'Refused',
  }
  for (const [key, { outcome }] of COMPOSE_KEYS) {
    const section = sections.find((text) => text.startsWith(titles[outcome]))
    t.true(section?.includes(`\`${key.replace('services.*.', '')}\``), key)
  }
})

test('all problems are reported together, except those of services whose profile is off', (t) => {
  const off = 'profiles: [debug], post_start: [{command: x}], env_file: missing, cpus: many'
  const services = {
    a: 'network_mode: "service:missing", shm_size: big',
    b: 'networks: {default: {ipv4_address: 10.0.0.9}}, tmpfs: "/t:bad", use_api_socket: false',
    c: 'mem_limit: 1g, deploy: {resources: {limits: {memory: 2g}}}, links: [nobody]',
    d: 'security_opt: ["apparmor:mine", "seccomp=one.env", other], external_links: [x, "x:y"]',
    off,
  }
  t.deepEqual(subjects(t.throws(() => load(services)).message.split('\n')), [
    'c.yml:2 services.a.network_mode',
    'c.yml:2 services.a.shm_size',
    'c.yml:3 services.b.networks.default.ipv4_address',
    'c.yml:3 services.b.tmpfs[0]',
    'c.yml:4 services.c.links[0]',
    'c.yml:4 services.c.mem_limit',
    'c.yml:5 services.d.external_links[1]',
    ...[0, 1, 2].map((index) => `c.yml:5 services.d.security_opt[${index}]`),
  ])
  t.deepEqual(load({ web: 'expose: [80]', off }).disabledServices, ['off'])
})

test('the network modes host and none have no ports, aliases or project network', (t) => {
  for (const mode of ['host', 'none']) {
    const loaded = load({ web: `network_mode: ${mode}, ports: ["80:80"], container_name: w` })
    t.deepEqual(specOf(loaded).TaskTemplate.Networks, [{ Target: mode }])
    t.deepEqual(specOf(loaded).EndpointSpec?.Ports ?? [], [])
    t.deepEqual(networkSpecs(loaded.stack, 's').own, [])
    t.deepEqual(subjects(loaded.notices), ['c.yml:2 services.web.ports'])
  }
  t.is(task('network_mode: bridge').Networks?.[0]?.Target, 's_default-bridge')
  t.is(task('network_mode: ""').Networks?.[0]?.Target, 's_default')
})

test('a port that is listed for both IP versions is published once', (t) => {
  const spec = specOf(load({ web: 'ports: ["0.0.0.0:81:80", "[::]:81:80", "81:80", "81:80/udp"]' }))
  t.deepEqual(
    spec.EndpointSpec?.Ports?.map(({ Protocol }) => Protocol),
    ['tcp', 'udp'],
  )
})

function loadBridge(option: string): LoadedStack {
  return load(
    { web: '' },
    `networks: {default: {driver: bridge, ipam: {config: [{subnet: 10.0.0.0/16}]},
      driver_opts: {com.docker.network.driver.mtu: 1300, com.docker.network.bridge.${option}}}}`,
  )
}

test('a bridge network becomes an overlay, unless it restricts traffic', (t) => {
  const [network] = networkSpecs(loadBridge('name: br0').stack, 's').own
  t.like(network, { Driver: 'overlay', IPAM: undefined })
  t.deepEqual(network?.Options, { 'com.docker.network.driver.mtu': '1300' })
  t.throws(() => loadBridge('enable_icc: "false"'), { message: /enable_icc.*internal: true/ })
})

test('container names and links are aliases, and a link is also a dependency', (t) => {
  const services = { web: 'links: ["db:sql"]', db: 'container_name: pg' }
  const loaded = load(services)
  t.deepEqual(specOf(loaded, 'db').TaskTemplate.Networks?.[0]?.Aliases, ['pg', 'sql', 'db'])
  t.truthy(loaded.stack.services['web']?.depends_on?.['db'])
  t.throws(() => load({ ...services, sql: '' }), { message: /"sql" already means sql/ })
})

test('a service that addresses itself by name has that name as its hostname', (t) => {
  t.is(container('healthcheck: {test: "curl http://web/"}').Hostname, 'web')
  t.is(container('container_name: k, environment: {LISTEN: "tcp://k:9092"}').Hostname, 'k')
  t.is(container('environment: {ROLE: web}').Hostname, undefined)
})

test('a service restarts after a failure by default, and an awaited one is a job', (t) => {
  const conditions = {
    '': 'on-failure',
    no: 'none',
    always: 'any',
    'unless-stopped': 'any',
  } as const
  for (const [value, Condition] of Object.entries(conditions)) {
    t.deepEqual(task(`restart: "${value}"`).RestartPolicy, { Condition })
  }
  t.is(task('restart: "on-failure:3"').RestartPolicy?.MaxAttempts, 3)
  const app = 'profiles: [off], depends_on: {web: {condition: service_completed_successfully}}'
  const job = specOf(load({ web: '', app }))
  t.deepEqual(
    [job.Mode, job.TaskTemplate.RestartPolicy],
    [{ ReplicatedJob: {} }, { Condition: 'none' }],
  )
})

test('limits become resources, and a platform selects the nodes', (t) => {
  t.deepEqual(
    task('mem_limit: 1k, memswap_limit: 3k, mem_reservation: 512, cpus: 1.5, pids_limit: 9')
      .Resources,
    {
      Limits: { MemoryBytes: 1024, NanoCPUs: 1.5e9, Pids: 9 },
      Reservations: { MemoryBytes: 512 },
      SwapBytes: 2048,
    },
  )
  t.deepEqual(task('cpu_quota: 25000, pids_limit: -1').Resources, { Limits: { NanoCPUs: 0.25e9 } })
  t.deepEqual(task('platform: linux/arm/v7').Placement?.Platforms, [
    { OS: 'linux', Architecture: 'arm' },
  ])
})

test('security options take either separator, and a seccomp profile is read from its file', (t) => {
  for (const mark of ':=') {
    const options =
      '"no-new-privileges:true", "apparmor:unconfined", "label:disable", "seccomp:profile.json"'
    t.deepEqual(container(`security_opt: [${options.replaceAll(':', mark)}]`).Privileges, {
      NoNewPrivileges: true,
      AppArmor: { Mode: 'disabled' },
      SELinuxContext: { Disable: true },
      Seccomp: { Mode: 'custom', Profile: btoa('{"defaultAction":"SCMP_ACT_ALLOW"}') },
    })
  }
})

test('access to the host needs format 4 and a container, and the policy sees it', (t) => {
  for (const web of [
    'pid: host',
    'ipc: host',
    'uts: host',
    'cgroup: host',
    'security_opt: [systempaths=unconfined]',
  ]) {
    const service = specOf(load({ web }))
    const spec = withRunOptions(service, featuresAt(LATEST_FORMAT)).TaskTemplate
    t.is(formatForLabels(service.Labels), 4)
    t.is(withRunOptions(service, featuresAt(3)).TaskTemplate.RunOptions, undefined)
    t.true(needsHostAccess(spec))
    const traits = taskTraits({ kind: 'service', spec, isOnHostNetwork: false })
    t.true(
      traits.some(({ type }) => type === 'privilege'),
      web,
    )
  }
})

test('tmpfs and shm_size become mounts', (t) => {
  const { Mounts = [] } = container('shm_size: 1mb, tmpfs: [/run, "/run:exec,size=2k,uid=5"]')
  t.deepEqual(
    Mounts.map((mount) => `${mount.Target} ${tmpfsOptions(mount).join()}`),
    ['/dev/shm size=1048576', '/run exec,size=2048,uid=5'],
  )
  t.is(container('shm_size: 1m, ipc: host').Mounts, undefined)
})

test('an anonymous volume has a lasting name, and volumes_from shares it', (t) => {
  const loaded = load({ web: 'volumes_from: ["db:ro"]', db: 'volumes: [/data]' })
  const [own, shared] = ['db', 'web'].map(
    (name) => specOf(loaded, name).TaskTemplate.ContainerSpec.Mounts?.[0],
  )
  t.regex(own?.Source ?? '', /^s_db-\w{8}-1$/)
  t.like(shared, { Source: own?.Source, Target: '/data', ReadOnly: true })
})

test('braces reach the container as they were written, unless it asks for templates', (t) => {
  for (const text of ['{{ value_json.x }}', '{{.Task.Slot}}', '{{{a}}}', ' {{- "é" -}} ', '{{{{']) {
    const loaded = load({ web: `environment: {A: '${text}'}, tmpfs: '/${text}'` })
    const spec = specOf(loaded)
    const { Env = [], Mounts = [] } = spec.TaskTemplate.ContainerSpec
    t.deepEqual(
      Env.map((entry) => expandVariable(entry, sampleValues(spec))),
      [`A=${text}`],
    )
    t.deepEqual(
      Mounts.map((mount) => expandMount(mount, sampleValues(spec)).Target),
      [`/${text}`],
    )
    t.is(loaded.notices.length, text.includes('.Task') ? 1 : 0)
  }
  t.is(container('x-skein-templates: true, hostname: "{{.Node.ID}}"').Hostname, '{{.Node.ID}}')
})

test('env_file and label_file have quotes, comments and variables', (t) => {
  t.deepEqual(container('env_file: [one.env, two.env]').Env, [
    'A=a b',
    'B=a b',
    'C=$A',
    'D=shell',
    'E=shell',
    'SHELL_A=file',
    'SHELL_B=b',
  ])
  t.deepEqual(container('env_file: [{path: two.env, format: raw}]').Env, ['E=$SHELL_A # note'])
  t.like(container('label_file: one.env, labels: {B: own}').Labels, { A: 'a b', B: 'own' })
})

test('a lone replica waits for its volume, unless the file has another rule', (t) => {
  const volumes =
    'volumes: {data: {}, nfs: {driver_opts: {type: nfs}}, disk: {driver_opts: {type: xfs}}}'
  const rule = (services: Texts) => specOf(load(services, volumes)).Labels?.['skein.volumes']
  const web = 'volumes: ["data:/data"]'
  const moving = `${web}, deploy: {labels: [skein.volumes=move]}`
  t.is(rule({ web }), 'pin')
  t.is(rule({ web: moving }), 'move')
  t.is(rule({ web, moving }), 'move')
  t.is(rule({ web: `${web}, scale: 2` }), undefined)
  t.is(rule({ web: 'volumes: ["nfs:/data"]' }), undefined)
  t.is(rule({ web, moving: `${moving}, scale: 2` }), 'pin')
  const labelled = (label: string, other = 'nfs') =>
    rule({ web: `volumes: ["data:/data", "${other}:/other"], deploy: {labels: ["${label}"]}` })
  t.is(labelled('skein.volumes.failover-delay=10m'), 'move')
  t.is(labelled('skein.volumes.max-copy-age=1h'), 'move')
  t.is(labelled('skein.volumes.copy=@hourly'), 'move')
  t.is(labelled('skein.volumes.copy=off'), 'pin')
  t.is(labelled('skein.volumes.failover-delay=10m', 'disk'), 'pin')
  t.is(labelled('skein.standby=on'), undefined)
})
