import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import * as fs from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import test, { type ExecutionContext } from 'ava'
import type { ServiceJson } from '../../api/services/service-json.ts'
import type { TaskJson } from '../../api/services/task-json.ts'
import type { ListedVolumeJson } from '../../api/volumes/location-json.ts'
import { loadStack } from '../../compose/load.ts'
import { localFiles } from '../../compose/local-files.ts'
import { buildServiceSpec } from '../../compose/specs/service-spec.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { noFiles } from '../posted/no-files.ts'
import { replaceBinds } from './bind-mounts.ts'
import type { PathSurvey } from './host-placement.ts'
import { StackDraft, type SwarmFacts } from './stack-draft.ts'
import { deployedSubpathOf, isRequiredVolume } from '../../store/specs/compose-mounts.ts'
import { at } from '../../base/assert.ts'
import { replacedVolumes } from './data-conflicts.ts'
import { testRequiring } from '../../base/testing/needs.ts'
import { prepareDeployedFiles, unpackArchive } from '../../runtime/shared/deployed-files.ts'

type Services = Record<string, string[] | object>

/** A project, and a swarm that runs each deployment on node `a`. */
class Project {
  readonly directory = fs.mkdtempSync(join(tmpdir(), 'skein-mounts-'))
  /** The paths of each node, or undefined while it is down. */
  nodes: Record<string, string[] | undefined> = { a: [], b: [] }
  swarm: SwarmFacts = { services: [], tasks: [], volumes: [] }
  volumes = {}
  isUploaded = false

  constructor(t: ExecutionContext, files: Record<string, string | Buffer> = {}) {
    t.teardown(() => fs.rmSync(this.directory, { recursive: true }))
    for (const [name, content] of Object.entries(files)) this.write(name, content)
  }

  write(name: string, content: string | Buffer): string {
    const path = join(this.directory, name)
    fs.mkdirSync(dirname(path), { recursive: true })
    fs.writeFileSync(path, content)
    return path
  }

  readonly #survey: PathSurvey = async ({ path, constraint }) =>
    Object.entries(this.nodes)
      .filter(([id]) => constraint.every((text) => text === `node.id==${id}`))
      .map(([id, has]) => ({
        id,
        hostname: id,
        missing: has && path.filter((p) => !has.includes(p)),
      }))

  async deploy(declared: Services, include: string[] = []) {
    const entries = Object.entries(declared).map(([name, value]) => [
      name,
      { image: 'i', ...(Array.isArray(value) ? { volumes: value } : value) },
    ])
    const file = this.write(
      'c.yml',
      JSON.stringify({ include, services: Object.fromEntries(entries), volumes: this.volumes }),
    )
    const environment = { HOME: join(this.directory, 'home') }
    const read = loadStack([file], { access: localFiles, environment, dialect: 'compose' })
    const draft = new StackDraft(
      this.isUploaded ? { ...read, access: noFiles } : read,
      's',
      this.swarm,
    )
    const { loaded, notices, uploads } = await replaceBinds(draft, this.#survey)
    const { stack, access } = loaded
    const secrets = new Map(Object.keys(stack.secrets).map((name) => [name, 'id']))
    const context = { stack, name: 's', secrets, configs: new Map() }
    const specs = Object.keys(stack.services).map((name) => buildServiceSpec(name, context))
    this.run(specs)
    const sent = Object.values(stack.secrets).flatMap((secret) =>
      secret.file ? [access.readBytes(secret.file)] : [],
    )
    const constraints = specs.flatMap((spec) => spec.TaskTemplate.Placement?.Constraints ?? [])
    const pinned = specs
      .filter(({ Labels }) => Labels?.['skein.volumes'] === 'pin')
      .map(({ Name }) => Name)
    return {
      specs,
      sent,
      uploads,
      constraints,
      pinned,
      text: notices.join('\n'),
      mounts: specs.map(summary),
    }
  }

  run(specs: readonly ServiceSpec[]): void {
    const location = { Node: 'a', NodeID: 'a', Role: 'live', Presence: 'present' }
    const volumes = specs.flatMap(({ Name, TaskTemplate }) =>
      (TaskTemplate.ContainerSpec.Mounts ?? [])
        .filter(({ Type, Source }) => Type === 'volume' && Source)
        .map(({ Source }) => ({ ...location, Name: Source, Services: [Name] })),
    )
    this.swarm = {
      services: specs.map((Spec) => ({ ID: Spec.Name, Spec }) as ServiceJson),
      tasks: specs.map(
        ({ Name }) => ({ ServiceID: Name, NodeID: 'a', Status: { State: 'running' } }) as TaskJson,
      ),
      volumes: volumes as Partial<ListedVolumeJson>[] as ListedVolumeJson[],
    }
  }
}

function summary({ TaskTemplate }: ServiceSpec): string[] {
  return (TaskTemplate.ContainerSpec.Mounts ?? []).map((mount) => {
    const { Source = 'copy', Target, ReadOnly } = mount
    const words = [
      Source,
      deployedSubpathOf(mount),
      !Target.startsWith('/.skein') && Target,
      ReadOnly && 'ro',
    ]
    return words
      .filter(Boolean)
      .join(' ')
      .replace(/-[\da-f]{8}/, '')
  })
}

function realBind(Source: string): ServiceSpec {
  const Mounts = [{ Type: 'bind', Source, Target: '/d' } as const]
  return { Name: 's_w', TaskTemplate: { ContainerSpec: { Image: 'i', Mounts } } }
}

function onNode(id: string): object {
  return { volumes: ['/srv:/d'], deploy: { placement: { constraints: [`node.id==${id}`] } } }
}

test('a file travels unless it looks like data or has :rw', async (t) => {
  const project = new Project(t, { conf: 'x', 'a.db': 'x', empty: '', state: 'x' })
  const services = { r: ['./conf:/a'], w: ['./a.db:/a', './empty:/b', './state:/c:rw'] }
  const first = await project.deploy(services)
  t.deepEqual(first.mounts, [
    ['copy file /a ro'],
    ['s_a-db file /a', 's_empty file /b', 's_state file /c'],
  ])
  t.deepEqual(first.pinned, ['s_w'])
  project.write('conf', '')
  project.write('empty', 'no longer')
  fs.rmSync(join(project.directory, 'a.db'))
  t.deepEqual((await project.deploy(services)).specs, first.specs)
  fs.rmSync(join(project.directory, 'conf'))
  await t.throwsAsync(project.deploy(services), {
    message: /c.yml:1: .*earlier deployment sent it/,
  })
})

test('names and archives do not depend on where or when a project was checked out', async (t) => {
  const [one, two] = [new Project(t, { 'site/a': 'x' }), new Project(t, { 'site/a': 'x' })]
  fs.utimesSync(join(two.directory, 'site/a'), 1, 1)
  const first = await one.deploy({ w: ['./site:/a:ro', './data:/b', '~/x:/c'] })
  t.deepEqual(await two.deploy({ w: ['${PWD}/site:/a:ro', './data/:/b', '$HOME/x:/c'] }), first)
  t.regex(first.text, /volume s_data-8edfb59c, which starts empty/)
})

test('an included file has its own folders', async (t) => {
  const project = new Project(t, {
    'db/c.yml': 'services: {db: {image: i, volumes: ["./data:/d"]}}',
  })
  const { mounts } = await project.deploy({ w: ['./data:/d'] }, ['db/c.yml'])
  t.deepEqual(mounts, [['s_db-data /d'], ['s_data /d']])
})

test('adding or removing an outer folder keeps an inner one on its data', async (t) => {
  const [inner, outer] = [{ db: ['./data/db:/d'] }, { w: ['./data:/all'] }]
  const [growing, shrinking] = [new Project(t), new Project(t)]
  await growing.deploy(inner)
  t.deepEqual((await growing.deploy({ ...inner, ...outer })).mounts, [
    ['s_data-db /d'],
    ['s_data /all', 's_data-db /all/db'],
  ])
  await shrinking.deploy({ ...inner, ...outer })
  t.deepEqual((await shrinking.deploy(inner)).mounts, [['s_data db/ /d']])
})

test('a read-only folder shows the live data inside it', async (t) => {
  const { mounts } = await new Project(t).deploy({ db: ['./data/db:/d'], r: ['./data:/all:ro'] })
  t.deepEqual(mounts[1], ['copy /all ro', 's_data-db /all/db ro'])
})

test('a large folder is refused unless it fills the volume of a single task', async (t) => {
  const project = new Project(t)
  fs.truncateSync(project.write('big/a', ''), 17 << 20)
  await t.throwsAsync(project.deploy({ w: ['./big:/d:ro'] }), { message: /the limit is 16 MiB/ })
  const replicated = { volumes: ['./big:/d'], deploy: { replicas: 2 } }
  await t.throwsAsync(project.deploy({ w: replicated }), { message: /one replica/ })
  t.is((await project.deploy({ w: ['./big:/d'] })).uploads.size, 1)
  t.is((await project.deploy({ w: ['./big:/d'] })).uploads.size, 0)
  project.write('medium', randomBytes(600_000))
  t.is((await project.deploy({ w: ['./medium:/d'] })).sent.length, 2)
})

test('an uploaded stack can only have empty data folders', async (t) => {
  const project = new Project(t)
  project.isUploaded = true
  for (const mount of ['./site:/d:ro', './app.conf:/d']) {
    await t.throwsAsync(project.deploy({ w: [mount] }), { message: /is not uploaded/ })
  }
  t.regex((await project.deploy({ w: ['./data:/d'] })).text, /starts empty/)
})

test('a service from stack deploy is not separated from its data', async (t) => {
  const project = new Project(t)
  project.nodes = { a: ['/srv'], b: ['/srv'] }
  project.run([realBind('/srv')])
  await t.throwsAsync(project.deploy({ w: ['./data:/d'] }), { message: /keeps this data in \/srv/ })
  t.deepEqual((await project.deploy({ w: ['/srv:/d'] })).constraints, ['node.id!=b'])
})

test('system paths tie a service to no node', async (t) => {
  const project = new Project(t)
  const paths = ['/dev/bus/usb', '/etc/localtime', '/run/dbus']
  project.nodes = { a: paths, b: paths }
  const w = [...paths, '/var/run/docker.sock', '/etc/timezone'].map((path) => `${path}:${path}`)
  const { pinned, constraints, mounts, text } = await project.deploy({ w })
  t.deepEqual([pinned, constraints, mounts.flat().length], [[], [], 4])
  t.regex(text, /^\/etc\/timezone: not mounted/)
  await t.throwsAsync(project.deploy({ w: ['/dev/dri:/d'] }), { message: /does not exist on a/ })
})

for (const mount of ['/srv:/d', '/srv:/d:ro']) {
  test(`${mount} runs where the path is, and outages do not change the service`, async (t) => {
    const project = new Project(t)
    project.nodes = { a: ['/srv'], b: [] }
    const { specs, constraints } = await project.deploy({ w: [mount] })
    t.deepEqual(constraints, ['node.id!=b'])
    for (const nodes of [project.nodes, { a: undefined, b: [] }, { a: ['/srv'], b: undefined }]) {
      project.nodes = nodes
      t.deepEqual((await project.deploy({ w: [mount] })).specs, specs)
    }
    project.nodes = { a: [], b: [] }
    await t.throwsAsync(project.deploy({ w: [mount] }), { message: /\/srv .* a.*\nNothing was/ })
  })
}

test('services share a host path unless they are constrained to different nodes', async (t) => {
  const shared = await new Project(t).deploy({ r: ['/srv/tv:/d:ro'], w: ['/srv:/d'] })
  t.deepEqual(
    shared.mounts.map((mounts) => mounts[1]),
    ['s_host-srv', 's_host-srv'],
  )
  const apart = await new Project(t).deploy({ x: onNode('a'), y: onNode('b') })
  t.deepEqual(
    apart.mounts.map((mounts) => mounts[1]),
    ['s_host-srv-x', 's_host-srv-y'],
  )
})

test('a reader stays with the data of a writer whose profile is off', async (t) => {
  const project = new Project(t)
  const backup = ['./data:/d:ro']
  const { mounts } = await project.deploy({ backup, db: ['./data:/d'] })
  t.deepEqual((await project.deploy({ backup })).mounts, mounts.slice(0, 1))
})

test('a file that travels does not silently hide one that a service writes', async (t) => {
  const project = new Project(t, { 'data/token': 'x' })
  const { text } = await project.deploy({ w: ['./data:/d'], r: ['./data/token:/t'] })
  t.regex(text, /does not show what services write to \.\/data/)
  project.run([realBind('/srv/token')])
  await t.throwsAsync(project.deploy({ w: ['./data/token:/d'] }), { message: /in \/srv\/token on/ })
})

test('another source must not replace the volume of a data folder', async (t) => {
  const project = new Project(t)
  const specFor = async (mount: string) => at((await project.deploy({ w: [mount] })).specs, 0)
  const current = await specFor('./data:/d')
  const Name = current.TaskTemplate.ContainerSpec.Mounts?.[0]?.Source
  const problems = async (mount: string, SizeBytes = 1): Promise<string> => {
    const listing = { Volumes: [{ Name, SizeBytes }] as never, Warnings: [] }
    return String(
      await replacedVolumes(() => Promise.resolve(listing), await specFor(mount), current),
    )
  }
  for (const mount of ['./data/:/d', './data:/e', './data:/d:ro']) t.is(await problems(mount), '')
  t.is(await problems('../data:/d', 0), '')
  for (const mount of ['../data:/d', '/srv/data:/d'])
    t.regex(await problems(mount), /is in volume s_data-/)
})

test('a data folder keeps its modification times', async (t) => {
  const project = new Project(t)
  fs.utimesSync(project.write('data/photo', 'x'), 1000, 1000)
  const { sent } = await project.deploy({ w: ['./data:/d'] })
  await unpackArchive(project.directory, sent)
  t.is(fs.statSync(join(project.directory, 'photo')).mtimeMs, 1_000_000)
})

testRequiring('root')('a data folder arrives with its owners, bits, links and names', async (t) => {
  const project = new Project(t, { 'data/own': 'x', 'data/db/rows': 'x', 'data/tool': 'x' })
  const shell = (script: string) => execFileSync('sh', ['-ec', script], { cwd: project.directory })
  shell(String.raw`mkdir volume; cd data; name=$(printf 'caf\351'); ln own $name; ln -s $name link
    mkfifo pipe; chown -R 1000:1000 ..; chown -R 70:71 db; chmod 3770 db; chmod 4755 tool`)
  const { sent, specs, text } = await project.deploy({ w: ['./data:/d'] })
  t.regex(text, /pipes and devices are left out: \.\/pipe/)
  const volume = join(project.directory, 'volume')
  await unpackArchive(volume, sent)
  const list = (path: string) =>
    shell(`find ${path} ! -type p -printf '%P %U:%G %m %n %l\\n' | sort`).toString('latin1')
  t.is(list('volume'), list('data'))

  const mount = at(at(specs, 0).TaskTemplate.ContainerSpec.Mounts ?? [], 0)
  await prepareDeployedFiles(mount, volume, { parts: [], user: { uid: 5, gid: 5 } })
  t.regex(list('volume'), /^ 5:5 .*db 70:71 3770.*own 5:5 .*tool 1000:1000 4755/s)
  t.deepEqual((await project.deploy({ w: ['./data:/d'] })).specs, specs)

  project.swarm = { services: [], tasks: [], volumes: [], hasOldNodes: true }
  const mixed = await project.deploy({ w: ['./data:/d'] })
  t.regex(mixed.text, /may drop the owners .*: \.\/db, \.\/db\/rows and \.\/tool$/m)
  await unpackArchive(volume, mixed.sent)
  t.regex(list('volume'), /own 0:0 .*tool 1000:1000 4755/s)
})

testRequiring('root')('one image does not take the files that another may own', async (t) => {
  const project = new Project(t, { 'data/a': 'x' })
  execFileSync('chown', ['-R', '1000:1000', project.directory])
  const volumes = ['./data:/d']
  const { specs } = await project.deploy({ app: volumes, proxy: { image: 'other', volumes } })
  t.notRegex(JSON.stringify(specs), /skein\.files\.owner/)
})

test('paths to the same folder share a volume, unless each already has one', async (t) => {
  const [fresh, old] = [new Project(t, { 'data/db/a': 'x' }), new Project(t)]
  fs.symlinkSync('data', join(fresh.directory, 'alias'))
  fs.symlinkSync('.', join(fresh.directory, 'home'))
  const others = { b: ['./alias:/d'], c: ['~/alias/db:/d:ro'] }
  const services = { a: ['./data:/d'], ...others }
  const { mounts, specs } = await fresh.deploy(services)
  t.deepEqual(mounts, [['s_data /d'], ['s_data /d'], ['s_data db/ /d ro']])
  t.deepEqual((await fresh.deploy(services)).specs, specs)
  t.deepEqual((await fresh.deploy(others)).mounts, mounts.slice(1))

  const before = await old.deploy(services)
  fs.mkdirSync(join(old.directory, 'data'))
  fs.symlinkSync('data', join(old.directory, 'alias'))
  t.deepEqual((await old.deploy(services)).specs, before.specs)
})

test('a service with a standby and its jobs are not pinned, and its host paths are refused', async (t) => {
  const project = new Project(t, { 'data/a': 'a' })
  const volumes = ['./data:/data']
  const job = { volumes, deploy: { mode: 'replicated-job' } }
  t.deepEqual((await project.deploy({ db: volumes, job })).pinned, ['s_db'])
  const labels = { 'skein.standby': 'on' }
  const { pinned, specs } = await project.deploy({ db: { volumes, labels }, job })
  t.deepEqual(pinned, [])
  t.like(at(specs, 0).Labels, labels)
  await t.throwsAsync(project.deploy({ other: { volumes: ['/srv/a:/a'], labels } }), {
    message: /cannot be copied to a standby/,
  })
})

test('an external volume is refused only if every node says that it lacks it', async (t) => {
  const project = new Project(t)
  project.volumes = { data: { external: true, name: 'old' } }
  const db = ['data:/data']
  await t.throwsAsync(project.deploy({ db }), { message: /no node has the external volume "old"/ })
  project.swarm = { ...project.swarm, silences: ['node b did not list its volumes: it is down'] }
  const first = await project.deploy({ db })
  t.regex(first.text, /db waits for this external volume; node b did not list/)
  const spec = at(first.specs, 0)
  t.true(spec.TaskTemplate.ContainerSpec.Mounts?.every(isRequiredVolume))
  t.like(await project.deploy({ db }), { specs: first.specs, text: '' })

  // The mount of an earlier release stays as it is, so that its task is not restarted.
  const Mounts = [{ Type: 'volume', Source: 'old', Target: '/data', VolumeOptions: {} } as const]
  const ContainerSpec = { ...spec.TaskTemplate.ContainerSpec, Mounts }
  const earlier = [{ ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec } }]
  project.run(earlier)
  t.deepEqual((await project.deploy({ db })).specs, earlier)
})
