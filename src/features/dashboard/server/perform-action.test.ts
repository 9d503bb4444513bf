import test from 'ava'
import type { ExecutionContext } from 'ava'
import { argumentsFor, type Action } from '../actions.ts'
import { serve } from './testing/served.ts'

const SET_UP = [
  'service create -d --name web --replicas 2 --env PASSWORD=hunter2 --label a=b --publish 80:80 web:1',
  'service update -d --env-add MODE=new web',
  'service create -d --name job --mode replicated-job web:1',
  'service create -d --name agent --mode global web:1',
  'service create -d --name auto --limit-cpu 1 --label skein.autoscale=cpu:70%,min:2,max:5 web:1',
  'node update --label-add zone=a till',
]

async function startSwarm(t: ExecutionContext) {
  const served = await serve(t)
  const { swarm, images } = served.fixture
  images.add('web:2')
  await swarm.addNode({ role: 'worker', host: '127.0.0.2', hostname: 'till' })
  await swarm.addNode({ role: 'manager', host: '127.0.0.3', hostname: 'office' })
  for (const line of SET_UP) t.like(await served.skein(...line.split(' ')), { exitCode: 0 }, line)
  const specs = () => ({
    services: Object.fromEntries(swarm.store.list('services').map(({ spec }) => [spec.Name, spec])),
    nodes: Object.fromEntries(
      swarm.store.list('nodes').map((node) => [node.advertiseHost, node.spec]),
    ),
  })
  return { ...served, specs }
}

/** Applies the action to one swarm, and its command to an identical one. */
async function compare(t: ExecutionContext, action: Action) {
  const [byAction, byCommand] = [await startSwarm(t), await startSwarm(t)]
  const before = byAction.specs()
  const answer = await byAction.visitor.send('POST', '/actions', action)
  const printed = await byCommand.skein(
    ...argumentsFor(action),
    ...('service' in action ? ['-d'] : []),
  )
  t.deepEqual(byAction.specs(), byCommand.specs())
  t.false(answer.text.includes('hunter2'))
  return { answer, printed, before, byAction }
}

const ACCEPTED: readonly Action[] = [
  { type: 'scale', service: 'web', replicas: 0 },
  { type: 'scale', service: 'job', replicas: 3 },
  { type: 'set-image', service: 'web', image: 'web:2' },
  { type: 'set-image', service: 'web', image: 'unknown:1' },
  { type: 'restart', service: 'web' },
  { type: 'restart', service: 'auto' },
  { type: 'roll-back', service: 'web' },
  { type: 'set-availability', node: 'till', availability: 'drain' },
  { type: 'add-label', node: 'till', key: 'note', value: `a=b <i> '$x"` },
  { type: 'remove-label', node: 'till', key: 'zone' },
  { type: 'promote', node: 'till' },
  { type: 'demote', node: 'office' },
  { type: 'revoke', node: 'till' },
]

for (const action of ACCEPTED) {
  test(`an action has the effect and the notes of "${argumentsFor(action).join(' ')}"`, async (t) => {
    const { answer, printed, before, byAction } = await compare(t, action)
    t.is(answer.status, 200, answer.text)
    t.notDeepEqual(byAction.specs(), before)
    const reportsResult = ['promote', 'demote', 'revoke'].includes(action.type)
    const notes = (answer.json['Notes'] as string[]).map((note) => `${note}\n`).join('')
    // The CLI indents the further lines of a warning.
    t.is(notes, reportsResult ? printed.out : printed.err.replaceAll('\n  ', '\n'))
  })
}

test('a scheduled job is run with the command that the dialog shows', async (t) => {
  const { visitor, skein, fixture } = await serve(t)
  await skein(...'service create -d --name nightly --schedule off web:1'.split(' '))
  const action = { type: 'run-job', service: 'nightly' } as const
  t.is((await visitor.send('POST', '/actions', action)).status, 200)
  t.like(await skein(...argumentsFor(action), '-d'), { exitCode: 0 })
  t.like(fixture.swarm.store.list('services'), [{ jobStatus: { iteration: 2 } }])
})

const REFUSED: readonly (readonly [Action, RegExp])[] = [
  [{ type: 'scale', service: 'agent', replicas: 2 }, /only be used with replicated/],
  [{ type: 'scale', service: 'auto', replicas: 9 }, /autoscal/],
  [{ type: 'restart', service: '../nodes' }, /not found/],
  [{ type: 'set-image', service: 'web', image: 'Not Valid' }, /not a valid repository/],
  [{ type: 'roll-back', service: 'job' }, /previous spec/],
  [{ type: 'promote-update', service: 'web' }, /cannot be promoted|0\.4\.0/],
  [{ type: 'remove-label', node: 'till', key: 'rack' }, /doesn't exist/],
]

for (const [action, reason] of REFUSED) {
  test(`an action is refused like "${argumentsFor(action).join(' ')}"`, async (t) => {
    const { answer, printed, before, byAction } = await compare(t, action)
    t.true(answer.status >= 400 && answer.status < 500, answer.text)
    t.regex(answer.text, reason)
    t.regex(printed.err, reason)
    t.deepEqual(byAction.specs(), before)
  })
}

test('the audit log records the user and the equivalent command', async (t) => {
  const { visitor, skein } = await startSwarm(t)
  await visitor.send('POST', '/actions', { type: 'scale', service: 'web', replicas: 3 })
  t.regex(
    (await skein('audit', '--filter', 'user=ann')).out,
    /ann .* service scale +service web changed/,
  )
})

test('an invalid body is refused with the name of the field', async (t) => {
  const { visitor } = await serve(t)
  const cases: readonly (readonly [unknown, RegExp])[] = [
    ['{', /invalid JSON/],
    [null, /^request body: /],
    [{ type: 'remove', service: 'web' }, /^type: /],
    [{ type: 'restart', service: '' }, /^service: must not be empty/],
    [{ type: 'scale', service: 'web', replicas: -1 }, /^replicas: /],
    [{ type: 'scale', service: 'web', replicas: 1.5 }, /^replicas: /],
    [{ type: 'add-label', node: 'self', key: 'a=b', value: '' }, /^key: must not contain "="/],
    [{ type: 'restart', service: 'a\uD800' }, /^service: contains half of a surrogate pair/],
    [{ type: 'promote', node: '\uDC00' }, /^node: contains half/],
    [{ type: 'add-label', node: 'self', key: 'a', value: '\uD800' }, /^value: contains half/],
    [{ type: 'revoke', node: 'self', force: true }, /force/],
    [{ type: 'restart', service: 'x'.repeat(70_000) }, /larger than/],
  ]
  for (const [body, message] of cases) {
    const { status, json } = await visitor.send('POST', '/actions', body)
    t.is(status, 400)
    t.regex(String(json['message']), message)
  }
})
