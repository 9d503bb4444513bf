/**
 * Compares stacks: the objects that a deployment creates, what a second deployment does, and how
 * files are merged and interpolated. Unless a label names a tool, dockerd is driven by `docker
 * stack` and Skein by `skein stack`.
 */
import { mkdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { SKEIN, run, until } from '../../scripts/daemon-process.ts'
import { isSwarmError } from '../../src/base/errors.ts'
import { loadStack } from '../../src/compose/load.ts'
import { localFiles } from '../../src/compose/local-files.ts'
import { formatStack } from '../../src/compose/stack-text.ts'
import { installCompose } from '../compose-answers/compose-program.ts'
import { IMAGE } from '../harness/swarm.ts'
import { comparison, type Difference } from './comparison.ts'
import type { Engine } from './engine.ts'
import { CASES, SHARED_FILES, VARIABLES, stackFiles, webService } from './stack-cases.ts'

type Differences = Record<string, Difference>

const compare = comparison('stacks', { swarm: true })

function write(engine: Engine, name: string, text: string): string {
  const path = join(engine.directory, name)
  mkdirSync(dirname(path), { recursive: true })
  writeFileSync(path, text)
  return path
}

/** Deploys a stack named `st`, and resolves to the exit code. */
async function deploy(engine: Engine, text: string, tool: string = engine.name): Promise<number> {
  const file = write(engine, 'stack.yml', `version: "3.9"\n${text}`)
  const args = ['stack', 'deploy', '--detach', '--resolve-image', 'never', '-c', file, 'st']
  return (await run(tool === 'skein' ? SKEIN : 'docker', args, { env: engine.environment })).code
}

interface ObjectJson {
  readonly Spec: { readonly Name: string; readonly Mode?: unknown; readonly EndpointSpec?: unknown }
  readonly JobStatus?: { readonly JobIteration: { readonly Index?: number } }
}

async function list(engine: Engine, path: string): Promise<ObjectJson[]> {
  const objects = (await engine.request('GET', path)).body as ObjectJson[]
  return objects.toSorted((a, b) => a.Spec.Name.localeCompare(b.Spec.Name))
}

const NETWORK_FORMAT =
  '{{.Driver}} internal={{.Internal}} attachable={{.Attachable}} {{json .Labels}}'

const SHOP = `services:
  web:
    image: ${IMAGE}
    entrypoint: [sh, -c]
    command: "'sleep 1000'"
    environment: [A=1, "B=two words"]
    env_file: web.env
    labels: {tier: front}
    hostname: "web-{{.Task.Slot}}"
    user: "1:2"
    working_dir: /tmp
    read_only: true
    init: true
    stop_signal: SIGINT
    stop_grace_period: 1m30s
    cap_add: [NET_ADMIN]
    cap_drop: [MKNOD]
    dns: 192.0.2.53
    dns_search: [shop.example]
    extra_hosts: ["db:192.0.2.1"]
    sysctls: {net.core.somaxconn: 512}
    ulimits: {nofile: {soft: 100, hard: 200}}
    healthcheck: {test: "true", interval: 5s, retries: 2}
    logging: {driver: json-file, options: {max-size: 1m}}
    ports: ["8080-8081:80-81", "0:82", {target: 53, published: 5353, protocol: udp, mode: host}]
    networks: {front: {aliases: [site]}, back: }
    volumes: ["data:/data:nocopy", "./site:/site:ro", {type: tmpfs, target: /run, tmpfs: {size: 4096}}]
    secrets: [{source: key, target: tls.key, uid: "1", mode: 0400}]
    configs: [site]
    deploy:
      replicas: 0
      labels: {owner: shop}
      resources: {limits: {cpus: "0.5", memory: 64M, pids: -1}, reservations: {memory: 8M}}
      restart_policy: {condition: on-failure, delay: 2s, max_attempts: 3}
      update_config: {parallelism: 2, order: start-first, failure_action: rollback}
      placement: {preferences: [{spread: node.labels.zone}], max_replicas_per_node: 2}
  agent:
    image: ${IMAGE}
    deploy: {mode: global, endpoint_mode: dnsrr, placement: {constraints: [node.id==none]}}
  job:
    image: ${IMAGE}
    deploy: {mode: replicated-job, replicas: 2, placement: {constraints: [node.id==none]}}
networks:
  front: {attachable: true, labels: {zone: a}}
  back: {internal: true}
volumes:
  data: {labels: {backup: daily}}
secrets:
  key: {file: web.env, labels: {a: b}}
configs:
  site: {file: web.env, template_driver: golang}
`

const NEWER_FIELD: Differences = {
  NoNewPrivileges: {
    reason: 'Current Docker has this field; dockerd 20.10 does not.',
    skein: false,
  },
}

async function recordObjects(engine: Engine, tool: string): Promise<void> {
  write(engine, 'web.env', 'C="quoted" # kept\n')
  engine.record('exit code', await deploy(engine, SHOP, tool))
  // These fields have one value in all services, and are compared once.
  const shared = new Map<string, unknown>([
    ['Image', undefined],
    ['NoNewPrivileges', undefined],
  ])
  for (const path of ['/services', '/secrets', '/configs']) {
    for (const { Spec } of await list(engine, path)) {
      const text = JSON.stringify(Spec, (name, value: unknown) =>
        shared.has(name) ? void shared.set(name, value) : value,
      )
      engine.record(Spec.Name, JSON.parse(text))
    }
  }
  for (const [name, value] of shared) engine.record(name, value)
  const networks = ['st_back', 'st_default', 'st_front']
  await engine.check('network', 'inspect', '--format', NETWORK_FORMAT, ...networks)
}

compare(
  'docker stack deploy creates the same objects',
  (engine) => recordObjects(engine, 'docker'),
  {
    ...NEWER_FIELD,
    Image: {
      reason: 'The daemon pins an image to its digest, so that all replicas run the same image.',
      skein: `${IMAGE}@sha256:<id>`,
    },
  },
)

compare(
  'skein stack deploy creates the same objects',
  (engine) => recordObjects(engine, engine.name),
  NEWER_FIELD,
)

/** A service that never gets a task, with further options. */
function idle(options = '', mode = 'replicated'): string {
  const placement = 'placement: {constraints: [node.id==none]}'
  return `{image: "${IMAGE}", deploy: {mode: ${mode}, ${placement}}, ${options}}`
}

compare(
  'a stack is deployed again',
  async (engine) => {
    const stack = (a: number, b: number): string => `services:
  a: ${idle(`ports: ["${a}:80"]`)}
  b: ${idle(`ports: ["${b}:80"]`)}
  job: ${idle('', 'replicated-job')}
`
    const services = (): Promise<ObjectJson[]> => list(engine, '/services')
    await deploy(engine, stack(81, 82))
    await engine.ok('service', 'scale', '--detach', 'st_a=3')
    await until('the ports to be published', async () => {
      return /:81[^]*:82/.test(await engine.ok('service', 'ls', '--format', '{{.Ports}}'))
    })
    engine.record('unchanged: exit code', await deploy(engine, stack(81, 82)))
    const [a, , job] = await services()
    engine.record('scale', a?.Spec.Mode)
    engine.record('job iteration', job?.JobStatus?.JobIteration.Index ?? 0)

    const internal = `${stack(81, 82)}networks: {default: {internal: true}}`
    engine.record('changed network: exit code', await deploy(engine, internal))
    await engine.check('network', 'inspect', '--format', NETWORK_FORMAT, 'st_default')

    await deploy(engine, stack(82, 81))
    const ports = await engine.ok(
      'service',
      'inspect',
      '--format={{range .Spec.EndpointSpec.Ports}}{{.PublishedPort}}{{end}}',
      'st_a',
      'st_b',
    )
    engine.record('swapped ports', ports.split('\n'))
  },
  {
    scale: {
      reason: 'A file without replicas keeps the current scale; Docker resets it to 1.',
      skein: { Replicated: { Replicas: 3 } },
    },
    'job iteration': { reason: 'An unchanged job is not run again.', skein: 0 },
    'changed network: exit code': {
      reason: 'A network cannot be changed. Skein says so; Docker ignores the change.',
      skein: 1,
    },
    'swapped ports': {
      reason: 'Ports can move between services; Docker fails because they are in use.',
      skein: ['82', '81'],
    },
  },
)

compare(
  'a stack is rejected',
  async (engine) => {
    const twice = `services: {a: ${idle('ports: ["80:80"]')}, b: ${idle('ports: ["80:80"]')}}`
    engine.record('port published twice', await deploy(engine, twice))
    engine.record('services left behind', (await list(engine, '/services')).length)
    const external = `services: {c: ${idle('secrets: [key]')}}\nsecrets: {key: {external: true}}`
    engine.record('missing secret', await deploy(engine, external))
    engine.record('image without a tag', await deploy(engine, 'services: {d: {image: "web:"}}'))
    const spec = { Name: 'e', TaskTemplate: { ContainerSpec: { Image: 'Web:1' } } }
    engine.record('malformed image', await engine.request('POST', '/services/create', spec))
  },
  {
    'services left behind': {
      reason: 'The whole stack is validated first; Docker stops halfway.',
      skein: 0,
    },
    'malformed image': {
      reason: 'The message is the same, without the prefix of dockerd’s internal RPC.',
      skein: {
        status: 400,
        body: { message: 'ContainerSpec: "Web:1" is not a valid repository/tag' },
      },
    },
  },
)

/** Records the service that each case produces, or that the files are rejected. */
async function recordCases(engine: Engine, tool: 'compose' | 'stack'): Promise<void> {
  for (const [name, text] of Object.entries(SHARED_FILES)) write(engine, name, text)
  for (const [label, contents] of Object.entries(CASES)) {
    const files = stackFiles(contents).map((text, index) => write(engine, `${index}.yml`, text))
    const output = engine.name === 'skein' ? skeinConfig(files) : await dockerConfig(tool, files)
    engine.record(label, output === undefined ? 'rejected' : webService(output))
  }
}

/** Does what `skein stack config` does, without starting a process for each case. */
function skeinConfig(files: readonly string[]): string | undefined {
  try {
    return formatStack(loadStack(files, { access: localFiles, environment: VARIABLES }).stack)
  } catch (error) {
    if (isSwarmError(error, 'INVALID_ARGUMENT')) return undefined
    throw error
  }
}

async function dockerConfig(
  tool: 'compose' | 'stack',
  files: readonly string[],
): Promise<string | undefined> {
  const options = { env: VARIABLES }
  const withFlag = (flag: string): string[] => files.flatMap((file) => [flag, file])
  const { code, stdout } =
    tool === 'compose'
      ? await run(installCompose('5.5.1'), [...withFlag('-f'), 'config'], options)
      : await run('docker', ['stack', 'config', ...withFlag('-c')], options)
  if (code !== 0) return undefined
  // Only Compose escapes dollar signs in its output.
  return tool === 'compose' ? stdout.replaceAll('$$', '$') : stdout
}

compare(
  'files are read as by docker-compose config',
  (engine) => recordCases(engine, 'compose'),
  {
    'quotes in env_file': {
      reason: 'Values are kept as written, as with docker stack, and a warning says so.',
      skein: { environment: { A: '"a b"', B: 'b # note' }, image: 'web' },
    },
    'port with a new target': {
      reason: 'The later entry wins, as with docker stack. Compose keeps both and fails to start.',
      skein: { image: 'web', ports: ['80:81/tcp'] },
    },
  },
  ['micromamba'],
)

/**
 * The cases in which `docker stack` departs from the Compose specification, by what it does
 * instead. The test above checks Skein's results for them.
 */
const STACK_DEPARTURES: Readonly<Record<string, readonly string[]>> = {
  'rejects the file': [
    'alternatives',
    'lone dollar',
    'boolean',
    'quoted mode',
    'extends in the same file',
    'extends from another file',
    'null entrypoint',
  ],
  'does not interpolate a default': ['nested defaults'],
  'reads the rest as a default': ['dash after a variable'],
  'takes the value from the shell': ['empty value', 'empty value in env_file'],
  'reads the mode as decimal': ['mode from a variable'],
  'ignores the later value': ['empty scalar', 'empty command', 'variable unset by a later file'],
  'lets env_file win': ['env_file after environment'],
  'appends the later entries': ['repeated entries', 'config with the same target', 'healthcheck'],
  'drops earlier entries': [
    'ports of two protocols',
    'unpublished ports',
    'secret at a second target',
    'aliases',
  ],
  'ignores the tags': ['reset', 'override'],
}

compare(
  'files are read as by docker stack config',
  (engine) => recordCases(engine, 'stack'),
  Object.fromEntries(
    Object.entries(STACK_DEPARTURES).flatMap(([departure, labels]) => {
      const reason = `Skein follows the Compose specification; docker stack ${departure}.`
      return labels.map((label) => [label, { reason, skein: /"image":"web"/ }])
    }),
  ),
)
