import test from 'ava'
import { SILENT_MESSAGE } from '../../../store/tables/nodes.ts'
import { nodeDraft } from '../../../store/testing/fixtures.ts'
import type { Action } from '../../../store/transactions/transaction.ts'
import { manager, runInProcess, skein } from '../../testing/skein.ts'
import { shownProblems } from './status.ts'

test('the status of 100 sites fits on a screen, and offline ones hide no other problem', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  for (let number = 1; number <= 100; number += 1) {
    const Labels = { 'skein.site': number === 1 ? `a\n\u001B[2J${'x'.repeat(99)}` : `s${number}` }
    const actions = [1, 2, 3].map((index): Action => {
      const isDown = number <= 10 || (number === 50 && index === 2)
      const object = nodeDraft(`${number}-${index}`, {
        spec: { Role: 'worker', Availability: 'active', Labels },
        status: isDown
          ? { state: 'down', message: SILENT_MESSAGE }
          : { state: 'ready', message: '' },
      })
      return { type: 'create', table: 'nodes', object }
    })
    await fixture.swarm.proposer.propose(actions)
  }
  const { out, exitCode } = await skein(fixture, 'status', '--check')
  t.is(exitCode, 1)
  t.regex(
    out,
    /Sites: +89\/100 online, 10 offline, 1 degraded\n +a\\n\\u001b\[2Jx+… +offline +0\/3/,
  )
  t.regex(out, /\nhost-50-2 down: heartbeat failure\n/)
  t.true(out.split('\n').length < 40, out)
  const filter = ['--filter', 'node.label=skein.site=s5', '--format', '{{.Hostname}}']
  t.is((await skein(fixture, 'node', 'ls', ...filter)).out, 'host-5-1\nhost-5-2\nhost-5-3\n')
})

test('a long reason is shown to its end', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const message = `${'because '.repeat(60)}of this`
  const object = nodeDraft('n', { status: { state: 'down', message } })
  await fixture.swarm.proposer.propose([{ type: 'create', table: 'nodes', object }])
  t.true((await skein(fixture, 'status')).out.includes(`host-n down: ${message}\n`))
})

test('outages are shown first, and notices hide neither them nor a stuck move', (t) => {
  const blank = { SubjectID: '', Subject: '', State: '', Reason: '', Advice: '' }
  const Problems = [
    { ...blank, Kind: 'quorum-at-risk', Intended: true as const },
    ...Array.from({ length: 8 }, () => ({ ...blank, Kind: 'volume-moved' })),
    { ...blank, Kind: 'volume-move-stuck' },
    { ...blank, Kind: 'replicas-missing' },
  ]
  const kinds = shownProblems({ Problems }).map(({ Kind }) => Kind)
  t.deepEqual(kinds.slice(0, 3), ['replicas-missing', 'volume-move-stuck', 'quorum-at-risk'])
  t.is(kinds.length, 8)
})

test('the advice to force a new cluster keeps the selected swarm', async (t) => {
  const fixture = await manager()
  t.teardown(() => fixture.close())
  const { swarm, socketPath } = fixture
  for (const id of ['b', 'c'])
    await swarm.addNode({ id, hostname: id, role: 'manager', host: '127.0.0.2' })
  const { description, ...draft } = nodeDraft('full')
  const object = { ...draft, description: { ...description, isLowOnDisk: true } }
  await swarm.proposer.propose([{ type: 'create', table: 'nodes', object }])
  Object.assign(swarm, {
    leaderId: () => undefined,
    freshness: () => ({ isCurrent: false }),
    reachability: (id: string) => (id.length === 1 ? 'unreachable' : 'reachable'),
  })
  const { out } = await runInProcess(['--host', `unix://${socketPath}`, 'status'], {})
  t.regex(out, /: skein --host \S+ swarm init --force-new-cluster\n/)
  t.regex(out, /run there: skein system df\n/)
})
