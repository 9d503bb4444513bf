import test from 'ava'
import * as fc from 'fast-check'
import { BranchLedger } from './branch-ledger.ts'
import { UNUSED, isWorthStoring, outweighs, type BranchUse } from './branch-use.ts'
import { TakeoverRule } from './takeover-rule.ts'

const use = (requests: number, seconds: number, uncounted = 0): BranchUse => {
  return { ...UNUSED, requests, serviceMs: seconds * 1000, uncountedMs: uncounted * 1000 }
}

test('two branches never outweigh each other', async (t) => {
  const anyUse = fc
    .tuple(fc.nat(200), fc.nat(20_000), fc.nat(20_000))
    .map(([requests, counted, uncounted]) => use(requests, counted + uncounted, uncounted))
  const property = fc.property(anyUse, anyUse, (a, b) => !(outweighs(a, b) && outweighs(b, a)))
  await t.notThrowsAsync(fc.assert(property, { numRuns: 5_000 }))
})

test('requests decide before time, and a small lead decides nothing', (t) => {
  const winner = (a: BranchUse, b: BranchUse) => (outweighs(a, b) ? 'a' : outweighs(b, a) && 'b')
  t.is(winner(use(1, 0), use(0, 600)), 'a')
  t.is(winner(use(105, 60), use(100, 600)), 'b')
  t.is(winner(use(105, 60), use(100, 50)), false)
  t.is(winner(use(10, 0), use(0, 7 * 86_400)), 'b', 'stray requests against a week of work')
  t.is(winner(use(50, 60), use(0, 600, 600)), 'b', 'a node that cannot count')
})

test('a year of use costs a few hundred writes', (t) => {
  let [stored, writes] = [UNUSED, 0]
  for (let seconds = 2; seconds < 365 * 86_400; seconds += 20) {
    if (!isWorthStoring(use(seconds * 10, seconds), stored)) continue
    stored = use(seconds * 10, seconds)
    writes += 1
  }
  t.true(writes > 10 && writes < 300)
})

test('the requests during a copy still count after it', (t) => {
  const ledger = new BranchLedger({ use: UNUSED }, 0)
  ledger.addRequests(5)
  ledger.onSnapshot()
  ledger.addRequests(700)
  ledger.onCopied(true, 1_000)
  t.is(ledger.use?.requests, 700)
})

test('a copy that replaces a branch ends its figures on both nodes, even if unconfirmed', (t) => {
  const primary = new BranchLedger({ use: use(3, 0), displaced: use(100, 0) }, 0)
  const deposed = new BranchLedger({ use: use(100, 0) }, 0)
  primary.onSnapshot()
  primary.onSnapshotTaken('first')
  deposed.onCopyFound('first')
  primary.addRequests(40)
  deposed.addRequests(2)
  const heard = deposed.reconcile(primary.figures)
  primary.reconcile(deposed.figures)
  for (const figures of [heard, primary.figures])
    t.deepEqual([figures.use?.requests, figures.displaced], [40, undefined])
  t.deepEqual([deposed.use?.requests, deposed.stored.use?.requests], [2, 0])
})

test('the requests after an unconfirmed copy survive a reboot, however large that copy is', (t) => {
  const alone = { isServing: false, isHeard: false, isAlone: true, isPartnerServing: false }
  const ledger = new BranchLedger({ use: use(300, 0) }, 0)
  ledger.onSnapshot()
  ledger.onSnapshotTaken('last')
  ledger.addRequests(20)
  ledger.advance(alone, 8_000)
  const rebooted = new BranchLedger(ledger.stored, 0)
  rebooted.reconcile({ copyId: 'last' })
  t.is(rebooted.use?.requests, 20)
})

test('a busy primary that hears its standby stores its figures rarely, if at all', (t) => {
  const writesPerDay = (intervalMs: number): number => {
    const ledger = new BranchLedger({ use: UNUSED }, 0)
    const now = { isServing: true, isHeard: true, isAlone: false, isPartnerServing: false }
    let writes = 0
    for (let nowMs = 0; nowMs < 86_400_000; nowMs += 5_000) {
      const before = ledger.stored.use
      ledger.addRequests(10)
      ledger.advance(now, nowMs)
      if (ledger.stored.use !== before) writes += 1
      if (nowMs % intervalMs !== 0) continue
      const steps = [
        () => ledger.onSnapshot(),
        () => ledger.onSnapshotTaken(`${nowMs}`),
        () => ledger.reconcile({ copyId: `${nowMs}` }),
        () => ledger.onCopied(true, nowMs),
      ]
      for (const step of steps) {
        const stored = JSON.stringify(ledger.stored)
        step()
        if (JSON.stringify(ledger.stored) !== stored) writes += 1
      }
    }
    return writes
  }
  t.deepEqual([60_000, 300_000].map(writesPerDay), [0, 0])
  t.true([900_000, 3_600_000].map(writesPerDay).every((writes) => writes < 400))
})

test('a stopped primary that was used more contests only if it has writes', (t) => {
  const nodes = { primaryNodeId: 'a', standbyNodeId: 'b' }
  const pair = { ...nodes, id: 'pair', serviceId: 'db', slot: 1, turn: 0, delayMs: 5_000 }
  const verdicts = (['unchecked', 'none', undefined] as const).map((ownWrites) => {
    const rule = new TakeoverRule(pair, { nodeId: 'a', turn: 0, use: use(100, 0) }, 0)
    rule.onMessage({ id: pair.id, turn: 1, activity: 'running', use: use(1, 10) }, 0)
    return rule.decide({ activity: 'idle', data: 'stale', ownWrites }, 0)
  })
  t.deepEqual(verdicts, ['await-partner', 'stand-by', 'run'])
})
