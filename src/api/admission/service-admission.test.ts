/** Tests which requests for services the policy admits, through the CLI and a real store. */
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { manager, runInProcess } from '../../cli/testing/skein.ts'
import { admittedPath } from '../../policy/admission/admitted-file.ts'
import { nodeDraft, taskDraft } from '../../store/testing/fixtures.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { send } from '../testing/client.ts'

const REFUSED = /is refused by policy/
const PINNED = `web:1@sha256:${'a'.repeat(64)}`

async function startSwarm(t: ExecutionContext, extra: Parameters<typeof manager>[0] = {}) {
  const fixture = await manager(extra)
  const directory = await mkdtemp(join(tmpdir(), 'skein-admission-'))
  t.teardown(() => fixture.close())
  t.teardown(() => rm(directory, { recursive: true }))
  const { socketPath, swarm } = fixture
  const environment = {
    SKEIN_HOST: `unix://${socketPath}`,
    SKEIN_TRUST_DIR: directory,
    HOME: directory,
  }
  const expect = async (line: string, succeeds: boolean): Promise<string> => {
    const { exitCode, out, err } = await runInProcess(line.split(' '), environment)
    t.is(exitCode === 0, succeeds, `${line}: ${out}${err}`)
    return err
  }
  const post = (path: string, body: unknown) => send(socketPath, { method: 'POST', path, body })
  return {
    fixture,
    post,
    write: (...actions: readonly Action[]) =>
      fixture.components.context()?.proposer.propose(actions),
    service: (name: string) => swarm.store.find('services', 'name', name)[0] ?? t.fail(name),
    ok: (line: string) => expect(line, true),
    refused: async (line: string, reason = REFUSED) =>
      t.regex(await expect(line, false), reason, line),
    apply: async (policy: object) => t.true((await post('/skein/policy', policy)).status < 300),
    imageOf: (name: string) =>
      swarm.store.find('services', 'name', name)[0]?.spec.TaskTemplate.ContainerSpec.Image,
    file: async (text: string) => {
      await writeFile(join(directory, 'file'), text)
      return join(directory, 'file')
    },
  }
}

test('a refusal is a 403 that names the rule, the field and the remedy', async (t) => {
  const { apply, post, ok, refused } = await startSwarm(t)
  await apply({ admission: { limits: { require: ['memory'] }, 'root-user': 'warn' } })
  const reply = await post('/services/create', {
    Name: 'web',
    TaskTemplate: { ContainerSpec: { Image: 'web:1' } },
  })
  t.is(reply.status, 403)
  t.regex(
    reply.text,
    /rule \\"limits\\": TaskTemplate.Resources.Limits.MemoryBytes: .*--limit-memory/,
  )
  await refused('service create --dry-run web:1')
  t.regex(
    await ok('service create -d --name web --limit-memory 64m -u 0 web:1'),
    /violates policy rule "root-user"/,
  )
  t.regex(await ok('service scale -d web=2'), /violates policy/)
})

test('a violating service can shrink, be relabelled and be fixed, but starts no new tasks', async (t) => {
  const { apply, ok, refused, file, fixture } = await startSwarm(t)
  await ok(`secret create key ${await file('one')}`)
  await ok('service create -d --name web --replicas 3 --secret key -u 0 web:1')
  await ok('service create -d --name job --mode replicated-job -u 0 web:1')
  await apply({ admission: { 'root-user': 'enforce' } })
  await refused('service scale -d web=4')
  await refused('service update -d --env-add A=1 web')
  await refused('service update -d --publish-add 80 web')
  await refused('service update -d --label-add skein.autoscale=cpu:50%,min:4,max:5 web')
  await refused('service rebalance -d web')
  await refused('service run -d --replace job')
  await refused('service update -d --label-add a=b job')
  await refused(`secret rotate -d key ${await file('two')}`)
  t.is(fixture.swarm.store.list('secrets').length, 1)
  await ok('service scale -d web=2')
  await ok('service update -d --label-add a=b web')
  await ok('service rollback -d web')
  t.is(await ok('service update -d -u 1000 web'), '')
  await refused('service rollback -d web')
  await ok('service rm job')
})

test('the schedule of a violating job can be paused, but not set or changed', async (t) => {
  const { apply, ok, refused } = await startSwarm(t)
  await ok('service create -d --name once --mode replicated-job -u 0 web:1')
  await ok('service create -d --name job --schedule @daily -u 0 web:1')
  await apply({ admission: { 'root-user': 'enforce' } })
  await refused('service update -d --schedule @daily once')
  await refused('service update -d --schedule @hourly job')
  await refused('service update -d --schedule-timezone Asia/Tokyo job')
  await refused('service scale -d job=2')
  await ok('service update -d --schedule-timeout 1h --label-add a=b job')
  await ok('service update -d --schedule off job')
  await refused('service rollback -d job')
})

test('labels cannot make a violating service grow or move', async (t) => {
  const { apply, ok, refused } = await startSwarm(t)
  await ok('service create -d --name web --label skein.autoscale=cpu:50%,max:5 -u 0 web:1')
  await apply({ admission: { 'root-user': 'enforce' } })
  const update = 'service update -d web --label-add'
  await refused(`${update} skein.autoscale=cpu:50%,min:3,max:5`)
  await refused(`${update} skein.autoscale=cpu:1%,max:5`)
  await refused(`${update} skein.rebalance=on`)
  await refused('service update -d --label-rm skein.autoscale --replicas 4 web')
  await ok(`${update} skein.autoscale=cpu:60%,max:4`)
  await refused('service rollback -d web')
})

test('a violating service cannot continue a paused update or leave its hold', async (t) => {
  const { apply, ok, refused, write, service } = await startSwarm(t)
  const paused = { updateStatus: { state: 'paused', startedAt: '', message: '' } } as const
  for (const [name, fields] of Object.entries({ paused, held: { awaitedVolumes: [] } })) {
    await ok(`service create -d --name ${name} -u 0 web:1`)
    const { meta, ...rest } = service(name)
    await write({
      type: 'update',
      table: 'services',
      object: { ...rest, ...fields },
      version: meta.version,
    })
  }
  await apply({ admission: { 'root-user': 'enforce' } })
  await refused('service resume -d held')
  await refused('service update -d --label-add a=b paused')
  await ok('service scale -d paused=0')
})

test('an unfinished update can be rolled back to a violating spec', async (t) => {
  const { apply, ok, write, service } = await startSwarm(t)
  await ok('service create -d --name web -u 0 web:1')
  await apply({ admission: { 'root-user': 'enforce' } })
  await ok('service update -d -u 1000 web')
  const { meta, previousSpec: _previous, ...rest } = service('web')
  const object = { ...rest, updateStatus: { state: 'paused', startedAt: '', message: '' } } as const
  await write({ type: 'update', table: 'services', object, version: meta.version })
  t.regex(await ok('service rollback -d web'), /violates policy rule "root-user"/)
  t.is(service('web').spec.TaskTemplate.ContainerSpec.User, '0')
})

test('a manager without the image asks the node that runs it for its user, or else warns', async (t) => {
  const chunks = [Buffer.from(JSON.stringify({ Config: { User: '' } }))]
  const { apply, ok, refused, write, service } = await startSwarm(t, {
    remoteContainers: {
      nodeOfExec: () => undefined,
      find: () => undefined,
      forward: () => Promise.resolve({ type: 'bytes', status: 200, headers: {}, chunks }),
    },
  })
  await ok('service create -d --name web absent:1')
  const { id: serviceId, spec } = service('web')
  const task = taskDraft('task', { serviceId, spec: spec.TaskTemplate })
  await apply({ admission: { 'root-user': 'enforce' } })
  await write(
    { type: 'create', table: 'nodes', object: nodeDraft(task.nodeId) },
    { type: 'create', table: 'tasks', object: task },
  )
  await refused('service update -d --env-add A=1 web', /the image's default user/)
  t.regex(await ok('service update -d --image absent:2 web'), /only the nodes can check/)
})

test('a service cannot drop the label that gives it an exception', async (t) => {
  const { apply, ok, refused } = await startSwarm(t)
  await apply({ admission: { signatures: { except: { stacks: ['infra'] } } } })
  await ok('service create -d --name web --label com.docker.stack.namespace=infra web:1')
  await refused('service update -d --label-rm com.docker.stack.namespace web')
})

test('a network rule refuses a service on the host network', async (t) => {
  const { apply, refused } = await startSwarm(t)
  await apply({ network: [{ name: 'closed', target: { services: ['db'] }, from: {} }] })
  await refused(
    'service create -d --name db --network host web:1',
    /refused by policy rule "closed"/,
  )
})

test('a stack is refused before anything changes, but an unchanged violating service is not', async (t) => {
  const { apply, ok, refused, file, imageOf } = await startSwarm(t)
  const stack = (more = '') => file(`services:\n  old: {image: "web:1", user: "0"}\n${more}`)
  await ok(`stack deploy -d -c ${await stack()} shop`)
  await ok('service update -d --force shop_old')
  await apply({ admission: { 'root-user': 'enforce' } })
  const added = '  a: {image: "web:1", user: "1"}\n'
  await refused(
    `stack deploy -d -c ${await stack(`${added}  b: {image: "web:1", user: root}`)} shop`,
    /"shop_b" is refused/,
  )
  t.is(imageOf('shop_a'), undefined)
  t.regex(await ok(`stack deploy -d -c ${await stack(added)} shop`), /"shop_old" violates policy/)
  t.is(imageOf('shop_a'), PINNED)
})

test('enforced signatures pin a service however its image is given', async (t) => {
  const { apply, ok, file, imageOf, fixture } = await startSwarm(t)
  await ok('trust init')
  await ok('trust sign web:1')
  await apply({ admission: { signatures: 'enforce' } })
  await ok(
    `stack deploy -d --resolve-image never -c ${await file('services: {web: {image: "web:1"}}')} shop`,
  )
  await ok(`service create -d --name id ${'b'.repeat(64)}`)
  await fixture.images.remove('web:1')
  t.regex(await ok('service create -d --name absent web:1'), /pinned to its signed digest/)
  t.deepEqual(['shop_web', 'id', 'absent'].map(imageOf), [PINNED, PINNED, PINNED])
})

test('a superseded image cannot be deployed, but its service can be changed and rolled back', async (t) => {
  const { apply, ok, refused, fixture } = await startSwarm(t)
  await ok('trust init')
  await ok('trust sign web:1')
  await apply({ admission: { signatures: 'enforce' } })
  await ok('service create -d --name web web:1')
  fixture.images.add('web:1', `sha256:${'c'.repeat(64)}`)
  await refused('service update -d --image web:1 web', /does not match the signed digest/)
  await ok('trust sign web:1')
  await refused(`service create -d ${PINNED}`, /superseded/)
  await ok('service update -d --env-add A=1 web')
  await ok('service update -d --image web:1 web')
  await ok('service rollback -d web')
})

test('a restore leaves out the services that the existing policy refuses', async (t) => {
  const [source, target] = await Promise.all([startSwarm(t), startSwarm(t)])
  await source.ok('service create -d --name good -u 1 web:1')
  await source.ok('service create -d --name bad -u 0 web:1')
  await target.apply({ admission: { 'root-user': 'enforce' } })
  const backup = await send(source.fixture.socketPath, { path: '/skein/backup' })
  const { Key, Data } = backup.json() as Record<'Key' | 'Data', string>
  const { text } = await target.post(
    '/skein/backup',
    Buffer.concat([Buffer.from(`${Key}\n`), Buffer.from(Data, 'base64')]),
  )
  t.regex(text, /"Refused":\["service bad: .*root-user/)
  t.deepEqual(['good', 'bad'].map(target.imageOf), [PINNED, undefined])
})

test('a node that has had admission rules builds nothing while it cannot read them', async (t) => {
  const { post, fixture } = await startSwarm(t, {
    context: () => undefined,
    builder: {},
  })
  const path = admittedPath(fixture.components.dataDirectory)
  await mkdir(dirname(path))
  await writeFile(path, JSON.stringify({ index: 5, services: {} }))
  const { status, text } = await post('/build', '')
  t.is(status, 503)
  t.regex(text, /cannot read the swarm's policy/)
  await writeFile(path, '{"ind')
  t.like(await post('/build', ''), { status, text })
})
