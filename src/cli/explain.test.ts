import { once } from 'node:events'
import { createServer } from 'node:http'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { redactReply } from '../api/access/reader-view.ts'
import { json } from '../http/reply.ts'
import type { ExplanationJson } from '../api/services/explain-json.ts'
import { defined } from '../base/assert.ts'
import { manager, runInProcess } from './testing/skein.ts'

async function setUp(t: ExecutionContext) {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const type = (line: string) =>
    runInProcess(line.split(' '), { SKEIN_HOST: `unix://${fixture.socketPath}` })
  const explain = async (name: string) =>
    JSON.parse((await type(`explain --format json ${name}`)).out) as ExplanationJson
  return { fixture, type, explain }
}

test('explain shows the rejections, and commands that help', async (t) => {
  const { type } = await setUp(t)
  await type('service create -d --name web --replicas 2 --constraint node.labels.zone==roof web:1')
  t.deepEqual(await type('explain web'), {
    exitCode: 0,
    err: '',
    out: `web: 0 of 2 replicas running

web.1 and web.2: no suitable node

0 of 1 node can take web.1:
NODE      RESULT       DETAILS
goose     constraint   needs node.labels.zone==roof, but the label is not set

Any one of these would help:
1. Set the label zone=roof on goose (places both tasks)
   $ skein node update --label-add zone=roof goose
2. Remove the constraint node.labels.zone==roof (places both tasks)
   $ skein service update --constraint-rm node.labels.zone==roof web
`,
  })
})

test('explain finds services and tasks by name, slot, ID and ID prefix', async (t) => {
  const { fixture, type, explain } = await setUp(t)
  await type('service create -d --name web --replicas 40 web:1')
  const tasks = fixture.swarm.store.list('tasks')
  const { id, serviceId } = defined(
    tasks.find(({ slot }) => slot === 3),
    'task',
  )
  for (const name of ['web', serviceId, serviceId.slice(0, 8)]) {
    t.like(await explain(name), {
      Name: 'web',
      TaskID: undefined,
      Summary: '40 of 40 replicas running',
    })
  }
  for (const name of ['web.3', `web.3.${id}`, id, id.slice(0, 8)]) {
    t.like(await explain(name), { TaskID: id, Summary: 'running on goose' })
  }
  t.regex(
    (await type('explain web')).out,
    /\ngoose +rank 1 +40 replicas here, 40 tasks in total\n$/,
  )
  t.is((await type('__complete -- explain w')).out, 'web\n')

  const initials = tasks.map((task) => task.id.charAt(0))
  const shared = initials.find((initial, index) => initials.indexOf(initial) !== index)
  const errors = {
    [`${shared}`]: /is ambiguous: it matches the IDs of /,
    wbe: /no such task or service: wbe\n[^]*\bweb\b/,
    'web.41': /service web has no task web\.41; try: skein explain web/,
    '': /a service or task name is required/,
  }
  for (const [name, message] of Object.entries(errors)) {
    const { exitCode, err } = await type(`explain ${name}`)
    t.is(exitCode, 1)
    t.regex(err, message)
  }
  fixture.swarm.setControlAvailable(false)
  t.regex((await type('explain web')).err, /This node is not a swarm manager/)
})

test('explain shortens the list of 300 nodes, and escapes their labels', async (t) => {
  const { fixture, type, explain } = await setUp(t)
  await type('node update --label-add zone=\u001B[2J\u009B\nNODE goose')
  for (let number = 1; number < 300; number += 1) {
    const state = number > 280 ? 'down' : 'ready'
    await fixture.swarm.addNode({
      role: 'worker',
      host: '127.0.0.2',
      hostname: `pi-${number}`,
      state,
    })
  }
  await type('service create -d --name web --constraint node.labels.zone==roof web:1')
  const { out } = await type('explain web')
  t.true(out.split('\n').length < 30)
  t.regex(out, /\npi-3 +constraint .*\n… 278 more +constraint /)
  t.regex(out, /\n… 16 more +availability, constraint /)
  const all = (await type('explain --all web')).out
  t.is(all.match(/^pi-/gm)?.length, 299)
  t.true(all.includes(String.raw`but it is "\u001b[2J\u009b\nNODE"`))
  t.is((await explain('web')).Placement?.Nodes.length, 300)
})

test("read-only users do not see a health check's output in an explanation", async (t) => {
  const { fixture, type, explain } = await setUp(t)
  await type('service create -d --name web --env KEY=hunter2 web:1')
  const { id, nodeId } = defined(fixture.swarm.store.list('tasks')[0], 'task')
  const status = {
    state: 'failed',
    timestamp: '',
    message: '',
    err: 'unhealthy container: hunter2',
  } as const
  await fixture.swarm.proposer.propose([{ type: 'observeTask', id, nodeId, status }])
  const explanation = await explain(id)
  t.is(explanation.Waits[0]?.Error, status.err)
  t.notRegex(
    JSON.stringify(redactReply({ user: 'ann', access: 'read' }, json(explanation))),
    /hunter2/,
  )
})

test('a command says so if the daemon is too old for it', async (t) => {
  const { fixture } = await setUp(t)
  // Release 0.2.0 answers 404 for every path that it does not know.
  const server = createServer((_request, response) =>
    response.writeHead(404).end('{"message":"page not found"}'),
  )
  const socket = `${fixture.socketPath}.old`
  await once(server.listen(socket), 'listening')
  t.teardown(() => void server.close())
  for (const [command, ...args] of [
    ['explain', 'web'],
    ['stats', '--no-stream'],
    ['alert ls'],
    ['alert rm', 'ops'],
  ] as const) {
    const environment = { SKEIN_HOST: `unix://${socket}` }
    const { exitCode, err } = await runInProcess([...command.split(' '), ...args], environment)
    t.is(exitCode, 1)
    t.true(err.includes(`too old for "skein ${command}"; upgrade`), err)
  }
})
