/** Tests `skein policy` against a real socket and a real store. */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import type { StatusReport } from '../../../api/problems/status-report.ts'
import { send } from '../../../api/testing/client.ts'
import { createService } from '../../../api/testing/manager-steps.ts'
import { saveDefinitions } from '../../../control/commands/backup.ts'
import { unpack } from '../../../store/message-pack.ts'
import { POLICY_ID } from '../../../store/tables/policy.ts'
import { manager, runInProcess } from '../../../cli/testing/skein.ts'

async function start(t: ExecutionContext, extra: Parameters<typeof manager>[0] = {}) {
  const fixture = await manager(extra)
  t.teardown(() => fixture.close())
  const { socketPath, components, swarm } = fixture
  const skein = (...args: readonly string[]) =>
    runInProcess(args, { SKEIN_HOST: `unix://${socketPath}` })
  const withFile = async (command: string, text: string) => {
    const path = join(components.dataDirectory, 'policy.yml')
    await writeFile(path, text)
    return await skein('policy', command, path)
  }
  const post = (body: unknown) => send(socketPath, { method: 'POST', path: '/skein/policy', body })
  return { fixture, skein, withFile, post, stored: () => swarm.store.get('policies', POLICY_ID) }
}

const ON_HOST = {
  Name: 'shop_probe',
  Labels: { 'com.docker.stack.namespace': 'shop' },
  TaskTemplate: { ContainerSpec: { Image: 'web:1' }, Networks: [{ Target: 'host' }] },
}

test('apply says what changed, and the output of show changes nothing', async (t) => {
  const { skein, withFile, stored } = await start(t)
  t.like(await skein('policy', 'show'), { exitCode: 0, out: '' })
  const first = await skein('policy', 'apply', 'examples/policy.yml')
  t.regex(first.out, /^Applied the policy:\n {2}admission.signatures added as warn\n/)
  t.regex(first.err, /WARNING: admission.devices.except: there is no stack named "sensors"/)
  t.regex(first.err, /WARNING: admission.signatures: no image can pass/)
  const before = stored()
  for (const flags of [[], ['--json']]) {
    const { out } = await skein('policy', 'show', ...flags)
    t.is((await withFile('apply', out)).out, 'The policy is unchanged.\n')
  }
  t.is(stored(), before)
  await withFile('apply', 'admission: {privileged: warn, devices: enforce}')
  t.regex((await skein('policy', 'rm')).out, /^Removed the policy:/)
  t.is((await skein('policy', 'rm')).out, 'The swarm has no policy.\n')
  const events = (await skein('audit', '--filter', 'type=policy', '--format', '{{.Change}}')).out
  const [, changed = '', removed, end] = events.split('\n')
  t.regex(
    changed,
    /^policy changed \(admission.privileged changed to warn, admission.devices changed, /,
  )
  t.is(removed, 'policy removed (admission.privileged removed, admission.devices removed)')
  t.is(end, '')
})

test('check and status cover the old version during a canary phase', async (t) => {
  const { fixture, skein, withFile } = await start(t)
  const Labels = { 'skein.update.first': 'node.labels.canary==yes' }
  const TaskTemplate = { ContainerSpec: { Image: 'web:1' } }
  await createService(fixture, { Name: 'web', Labels, TaskTemplate })
  const limits = ['--limit-memory', '64m', '--limit-cpu', '1', '--limit-pids', '9']
  t.is((await skein('service', 'update', '--detach', ...limits, 'web')).exitCode, 0)
  await withFile('apply', 'admission: {limits: enforce}')
  t.regex((await skein('policy', 'check')).out, /\nservice +web +limits +enforce/)
  t.regex((await skein('status', '--json')).out, /policy-violation/)
})

test('check, apply and status list the services that violate the policy', async (t) => {
  const { fixture, skein, withFile, stored } = await start(t)
  await createService(fixture, ON_HOST)
  const problems = async () => {
    const report = JSON.parse((await skein('status', '--json')).out) as StatusReport
    return report.Problems.filter(({ Kind }) => Kind === 'policy-violation')
  }
  const enforced = 'admission: {host-network: enforce, limits: enforce}'
  const trial = await withFile('check', enforced)
  t.is(trial.exitCode, 1)
  t.regex(trial.out, /\nservice +shop_probe +host-network +enforce +TaskTemplate.Networks/)
  t.is(stored(), undefined)
  t.deepEqual(await problems(), [])

  t.regex((await withFile('apply', 'admission: {host-network: warn}')).out, /only warn/)
  const warned = await skein('policy', 'check', '--json')
  t.is(warned.exitCode, 0)
  t.like(JSON.parse(warned.out), { Name: 'shop_probe', Rule: 'host-network', Mode: 'warn' })
  t.like(await problems(), [{ Subject: 'shop_probe', Intended: true }])

  t.regex((await withFile('apply', enforced)).out, /shop_probe[^]*keeps running/)
  t.is((await skein('policy', 'check')).exitCode, 1)
  const [problem, ...others] = await problems()
  t.like(problem, { Reason: 'rules host-network and limits', Intended: undefined })
  t.deepEqual(others, [])

  await withFile('apply', 'admission: {signatures: enforce}')
  t.regex((await skein('policy', 'check')).out, /shop_probe +signatures +enforce/)
  t.regex((await problems())[0]?.Reason ?? '', /^rule signatures: image web:1: /)

  const mistyped = await withFile(
    'check',
    'admission: {host-network: {except: {services: [probe]}}}',
  )
  t.regex(mistyped.err, /no service named "probe"; did you mean "shop_probe"\?/)
  await withFile('apply', 'admission: {host-network: {except: {stacks: [shop]}}}')
  t.deepEqual(await skein('policy', 'check'), { exitCode: 0, out: 'No violations.\n', err: '' })
  t.deepEqual(await problems(), [])
})

test('a network rule for a service on the host network is refused', async (t) => {
  const { fixture, withFile, stored } = await start(t)
  await createService(fixture, ON_HOST)
  const rule = (more: string) =>
    `network: [{name: shop, target: {stacks: [shop]}, to: [], ${more}}]`
  for (const mode of ['warn', 'enforce']) {
    const { exitCode, err } = await withFile('apply', rule(`mode: ${mode}`))
    t.is(exitCode, 1)
    t.regex(err, /network.shop: service "shop_probe": traffic on the host network/)
  }
  t.is(stored(), undefined)
  t.is((await withFile('apply', rule('except: {services: [shop_probe]}'))).exitCode, 0)
})

test('the daemon validates what is posted, and reads no key file', async (t) => {
  const { post, stored } = await start(t)
  for (const [body, message] of [
    [{}, /no rules/],
    [[], /must be a mapping/],
    [{ admission: { privileged: null } }, /admission.privileged: has no value/],
    [{ admission: { Privileged: 'warn' } }, /unknown key/],
    [{ admission: { signatures: { 'cosign-keys': ['cosign.pub'] } } }, /only the CLI reads key/],
  ] as const) {
    const { status, text } = await post(body)
    t.is(status, 400)
    t.regex(text, message)
  }
  t.is(stored(), undefined)
})

test('concurrent applies all succeed, and one of the files wins as a whole', async (t) => {
  const { fixture, post, stored } = await start(t)
  // Hold each write until all requests have derived theirs from the same state.
  const { proposer } = fixture.swarm
  const propose = proposer.propose.bind(proposer)
  const rules = ['privileged', 'devices', 'limits']
  const allArrived = Promise.withResolvers<void>()
  let writes = 0
  proposer.propose = async (actions, options) => {
    if (actions.length > 0 && (writes += 1) >= rules.length) allArrived.resolve()
    if (actions.length > 0) await allArrived.promise
    return await propose(actions, options)
  }
  const replies = await Promise.all(rules.map((rule) => post({ admission: { [rule]: 'warn' } })))
  t.deepEqual(
    replies.map(({ status }) => status),
    [200, 200, 200],
  )
  t.is(Object.keys(stored()?.spec.admission ?? {}).length, 1)
})

test('a backup restores the policy before the services, and never replaces one', async (t) => {
  const original = await start(t)
  await createService(original.fixture, { Name: 'web' })
  const saved = (): unknown => unpack(saveDefinitions(original.fixture.swarm.store))
  t.like(saved(), { version: 1 })
  await original.withFile('apply', 'admission: {limits: enforce}')
  t.like(saved(), { version: 2 }, 'release 0.2.0 refuses the backup, and does not drop the policy')
  const { text } = await send(original.fixture.socketPath, { path: '/skein/backup' })
  const { Key, Data } = JSON.parse(text) as Record<'Key' | 'Data', string>
  const body = Buffer.concat([Buffer.from(`${Key}\n`), Buffer.from(Data, 'base64')])
  const { fixture, stored, withFile } = await start(t)
  const restore = async (): Promise<unknown> =>
    JSON.parse(
      (await send(fixture.socketPath, { method: 'POST', path: '/skein/backup', body })).text,
    )
  const result = await restore()
  t.like(result, { Restored: ['policy', 'service web'] })
  t.regex(JSON.stringify(result), /service web: violates policy rule limits/)
  t.deepEqual(stored()?.spec, original.stored()?.spec)
  await withFile('apply', 'admission: {devices: warn}')
  t.like(await restore(), { Kept: ['policy', 'service web'] })
  t.deepEqual(stored()?.spec.admission, { devices: { mode: 'warn' } })
})

test('a refused stack deploy is recorded, and a dry run or a check is not', async (t) => {
  const recorded: string[] = []
  const { fixture, skein, withFile } = await start(t, {
    refusals: {
      record: ({ workload, requester }) =>
        void recorded.push(`${requester?.command}: ${workload.name}`),
    },
  })
  await withFile('apply', 'admission: {privileged: enforce, limits: warn}')
  const file = join(fixture.components.dataDirectory, 'stack.yml')
  await writeFile(file, 'services: {a: {image: "web:1", privileged: true}, b: {image: "web:1"}}')
  const deploy = ['stack', 'deploy', '--detach', '-c', file, 'shop']
  t.regex((await skein(...deploy, '--dry-run')).err, /refused by policy/)
  await skein('policy', 'check')
  t.deepEqual(recorded, [])
  t.regex((await skein(...deploy)).err, /refused by policy/)
  t.deepEqual(recorded, ['stack deploy: shop_a'])
})
