/** Compares `inspect` and `ps` field by field, for containers, images, volumes and networks. */
import { until } from '../../scripts/daemon-process.ts'
import { IMAGE } from '../harness/swarm.ts'
import { comparison } from './comparison.ts'
import type { Engine } from './engine.ts'
import { checkFields, differing, recordFields } from './fields.ts'

const compare = comparison('inspect', { swarm: true })

const NEWER_FIELDS = 'Fields from newer API versions are also returned to older clients.'
const MORE_DETAIL = 'Skein reports a value where dockerd 20.10 leaves the field empty.'
const PINNED = 'Images always have a digest, and services are pinned to it.'

const words = (text: string): string[] => text.split(' ')

/** Records a container's `inspect` response and its entry in the container list. */
async function checkContainer(engine: Engine, label: string, id = label): Promise<void> {
  const { Id } = (await checkFields(engine, label, `/containers/${id}/json`)) as { Id: string }
  const { body } = await engine.request('GET', '/containers/json?all=1')
  const listed = (body as { Id: string }[]).find((entry) => entry.Id === Id)
  recordFields(engine, `ps ${label}`, listed)
}

function untilField(engine: Engine, name: string, field: string, expected: RegExp): Promise<true> {
  return until(`${field} of ${name} to match ${expected}`, async () =>
    expected.test(await engine.ok('inspect', '--format', `{{json ${field}}}`, name)),
  )
}

const STATES = ['created', 'running', 'exited']
const BACK = 'NetworkSettings.Networks.back'

compare(
  'a container has the same fields in every state',
  async (engine) => {
    await engine.ok(...words('network create --driver bridge --subnet 172.30.0.0/24 back'))
    await engine.ok(
      ...words(
        'create --name app --network back --ip 172.30.0.9 --network-alias api -p 127.0.0.1:8080:80',
      ),
      ...words(
        '--expose 53/udp -v data:/data -v /etc/passwd:/users:ro -v /scratch --tmpfs /run:size=1m',
      ),
      ...words(
        '--mount type=volume,src=cache,dst=/cache -e A=1 -l role=app -w /tmp --cap-drop MKNOD',
      ),
      ...words('--add-host db:10.0.0.5 --restart on-failure:2 --stop-signal KILL'),
      ...[IMAGE, 'sh', '-c', 'sleep 600', 'a$b'],
    )
    await checkContainer(engine, 'created', 'app')
    await engine.ok('start', 'app')
    await checkContainer(engine, 'running', 'app')
    const files =
      'cat $(docker inspect -f "{{.HostnamePath}}" app); grep -w db $(docker inspect -f "{{.HostsPath}}" app)'
    engine.record('the paths lead to the container’s files', await engine.shell(files))
    await checkFields(engine, 'network', '/networks/back')
    await checkFields(engine, 'volume', '/volumes/data')
    await engine.ok('stop', 'app')
    await checkContainer(engine, 'exited', 'app')
  },
  {
    ...differing(
      STATES.flatMap((name) => [name, `ps ${name}`]),
      { [`${BACK}.GwPriority`]: 0, [`${BACK}.DNSNames`]: ['app', 'api', '<short id>'] },
      NEWER_FIELDS,
    ),
    ...differing(['network'], { EnableIPv4: true }, NEWER_FIELDS),
    ...differing(
      ['created'],
      { [`${BACK}.Aliases`]: ['api', '<short id>'] },
      'As in current Docker, the short ID is an alias even before the first start.',
    ),
    ...differing(
      STATES.map((name) => `ps ${name}`),
      { [`${BACK}.Aliases`]: ['api'], Mounts: /"Source":"<volumes>\/<id>"/ },
      MORE_DETAIL,
    ),
    ...differing(['created', 'ps created'], { [`${BACK}.NetworkID`]: '<id>' }, MORE_DETAIL),
    ...differing(['network'], { 'IPAM.Config': /"Gateway":"172\.30\.0\.1"/ }, MORE_DETAIL),
    ...differing(
      ['running.NetworkSettings'],
      {
        EndpointID: '<id>',
        Gateway: '172.30.0.1',
        IPAddress: '172.30.0.9',
        IPPrefixLen: 24,
        MacAddress: '<mac>',
      },
      'These fields describe the first network, not only the default one, so scripts that read them work.',
    ),
    ...differing(
      ['created.GraphDriver.Data'],
      { MergedDir: undefined, UpperDir: undefined, WorkDir: undefined },
      'A container has no directories until it first starts, so creating one is cheap.',
    ),
    ...differing(
      ['exited'],
      {
        'GraphDriver.Data.WorkDir': '<missing path>',
        'NetworkSettings.SandboxID': '',
        'NetworkSettings.SandboxKey': '',
      },
      'The work directory and the network namespace are deleted at exit. Current Docker also clears the sandbox.',
    ),
  },
)

compare(
  'restarts and exec sessions are reported, and ps filters containers',
  async (engine) => {
    await engine.ok(
      ...words(`run -d --name crash --network none --restart on-failure:1 ${IMAGE} false`),
    )
    await engine.ok(...words(`run -d --name app --network host ${IMAGE} sleep 600`))
    await engine.ok('exec', 'app', 'true')
    await engine.check('inspect', '--format', '{{json .ExecIDs}}', 'app')
    await engine.ok('exec', '--detach', 'app', 'sleep', '600')
    await engine.check('inspect', '--format', '{{len .ExecIDs}}', 'app')
    await untilField(engine, 'crash', '.State.Status', /exited/)
    await engine.check('inspect', '--format', '{{.RestartCount}} {{.State.ExitCode}}', 'crash')
    for (const filter of words(
      'ancestor=hello ancestor=hello:1 exited=1 status=running is-task=0 network=host',
    )) {
      await engine.check('ps', '--all', '--filter', filter, '--format', '{{.Names}}')
    }
    for (const filter of ['{"status":["asleep"]}', '{"exited":["x"]}']) {
      await engine.checkRequest('GET', `/containers/json?filters=${filter}`)
    }
  },
  {
    'docker ps --all --filter ancestor=hello --format {{.Names}}': {
      reason: 'A repository name selects all of its tags if there is no latest tag.',
      skein: /app\\ncrash/,
    },
    'docker ps --all --filter is-task=0 --format {{.Names}}': {
      reason: 'Current Docker accepts 0 and 1 as well.',
      skein: /app\\ncrash/,
    },
    'GET /containers/json?filters={"exited":["x"]}': {
      reason: 'As in current Docker, an invalid filter is a client error.',
      skein: { status: 400, body: { message: "Invalid filter 'exited=x'" } },
    },
  },
)

compare('the health log has the last five results', async (engine) => {
  const run = (name: string, check: string, ...flags: string[]): Promise<string> =>
    engine.ok(
      ...words(`run -d --network none --stop-signal KILL --name ${name} --health-interval 100ms`),
      ...flags,
      '--health-cmd',
      check,
      IMAGE,
      'sleep',
      '600',
    )
  const health = async (name: string): Promise<{ Log: object[]; FailingStreak: number }> =>
    JSON.parse(await engine.ok('inspect', '--format', '{{json .State.Health}}', name)) as never
  await run('sick', 'echo no database; exit 2')
  await untilField(engine, 'sick', '.State.Health.FailingStreak', /^(?:[6-9]|\d\d+)$/)
  await engine.ok('stop', 'sick')
  const stopped = await health('sick')
  engine.record('after a stop', {
    ...stopped,
    FailingStreak: stopped.FailingStreak > 5,
    Log: stopped.Log.slice(0, 4),
  })
  engine.record('number of results', stopped.Log.length)

  await run('wordy', 'yes | head -c 5000')
  await untilField(engine, 'wordy', '.State.Health.Status', /"healthy"/)
  const {
    Log: [first],
    ...summary
  } = await health('wordy')
  engine.record('long output', { ...summary, first })
  await engine.ok('rm', '--force', 'wordy')

  await run('slow', 'sleep 600', '--health-timeout', '200ms', '--health-retries', '1')
  await untilField(engine, 'slow', '.State.Health.Status', /unhealthy/)
  engine.record('timeout', (await health('slow')).Log[0])
})

const TASK = ['task', 'ps task']
const MESH = 'NetworkSettings.Networks.mesh'
const TASK_ADDRESS = /^"10\.\d+\.0\.2"$/

compare(
  'a service container has the same fields',
  async (engine) => {
    await engine.ok(...words('network create --driver overlay --subnet 10.40.0.0/24 mesh'))
    await engine.ok(
      ...words(
        'service create --detach --no-resolve-image --name web --network mesh --endpoint-mode dnsrr',
      ),
      ...words('--hostname web-{{.Task.Slot}} -e SLOT={{.Task.Slot}} --container-label role=web'),
      ...words(
        '--mount src=data-{{.Task.Slot}},dst=/data --host db:10.0.0.5 --dns-search example.test',
      ),
      ...words(
        '--publish mode=host,published=8081,target=80 --cap-drop MKNOD --group 20 --stop-signal KILL',
      ),
      ...words('--health-cmd true --health-interval 200ms --restart-condition none'),
      ...words(`--limit-pids 100 --ulimit nofile=512:1024 --read-only ${IMAGE} sleep 600`),
    )
    let id = ''
    await until('the task to be healthy', async () => {
      id = await engine.ok('ps', '--quiet', '--filter', 'health=healthy')
      return id !== ''
    })
    await checkContainer(engine, 'task', id)
    const format =
      '{{.State.Status}} {{.State.ExitCode}} {{json .State.StartedAt}} {{(index .State.Health.Log 0).ExitCode}}'
    await engine.ok('kill', id)
    await untilField(engine, id, '.State.Status', /exited/)
    engine.record('after it has exited', await engine.ok('inspect', '--format', format, id))
  },
  {
    ...differing(
      TASK,
      { Id: '<swarm id>' },
      'A container has its task’s ID, so managers can find it on any node.',
    ),
    ...differing(['task.Config', 'ps task'], { Image: 'hello:1@sha256:<id>' }, PINNED),
    ...differing(
      TASK,
      { [`${MESH}.GwPriority`]: 0, [`${MESH}.DNSNames`]: /^\["web\.1\.<swarm id>"/ },
      NEWER_FIELDS,
    ),
    ...differing(
      TASK.map((name) => `${name}.${MESH}`),
      { IPAddress: TASK_ADDRESS, 'IPAMConfig.IPv4Address': TASK_ADDRESS, IPPrefixLen: 32 },
      'A task has one address, however many networks it is attached to.',
    ),
    ...differing(
      ['task.NetworkSettings', 'ps task'],
      { Ports: /0\.0\.0\.0/ },
      'A published port is listed once, not once per IP version.',
    ),
  },
)

compare(
  'an image has the same fields',
  async (engine) => {
    await checkFields(engine, 'image', `/images/${IMAGE}/json`)
    const { body } = await engine.request('GET', '/images/json')
    recordFields(engine, 'listed image', (body as unknown[])[0])
  },
  {
    ...differing(['image', 'listed image'], { RepoDigests: ['hello@sha256:<id>'] }, PINNED),
    ...differing(
      ['image', 'listed image'],
      { Copies: /^1$|"present"/ },
      'Skein reports which nodes have an image.',
    ),
    ...differing(
      ['image.GraphDriver.Data'],
      { MergedDir: undefined, WorkDir: undefined },
      'dockerd names directories that do not exist.',
    ),
    'image.Metadata.LastTagTime': {
      reason: 'As with Docker’s containerd image store, loading an image counts as tagging it.',
      skein: '<time>',
    },
  },
)
