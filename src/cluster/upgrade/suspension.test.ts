/** Tests what a rollout suspends, and for how long. */
import test from 'ava'
import type { ReleaseRollout } from '../../store/tables/release-rollout.ts'
import { clusterDraft, nodeDraft, rolloutDraft, writeTo } from '../../store/testing/fixtures.ts'
import { Replica, create } from '../../store/testing/replica.ts'
import type { StoreView } from '../../store/view.ts'
import type { SealedSpecs } from '../keys/sealed-specs.ts'
import { migrationStep } from './migrations.ts'
import { assertMayRaiseFormat, suspendingRollout } from './suspension.ts'

const ATTEMPT = { nodeId: 'n0', attemptId: 'a' }

function storeWith(fields: Partial<ReleaseRollout>, versions = ['0.3.0', '0.4.0']): StoreView {
  const { store } = new Replica()
  const { description } = nodeDraft('')
  writeTo(
    store,
    { type: 'create', table: 'cluster', object: clusterDraft() },
    { type: 'create', table: 'releaseRollouts', object: rolloutDraft(fields) },
    ...versions.map((engineVersion, position) =>
      create.node(nodeDraft(`n${position}`, { description: { ...description, engineVersion } })),
    ),
  )
  return store
}

test('a rollout suspends changes until it has succeeded and no node is on trial', (t) => {
  const suspends = (...input: Parameters<typeof storeWith>): boolean =>
    suspendingRollout(storeWith(...input)) !== undefined
  t.true(suspends({ state: 'running' }, ['0.4.0']))
  t.true(suspends({ state: 'stopped' }))
  t.false(suspends({ state: 'succeeded' }))
  t.true(suspends({ state: 'succeeded', turn: ATTEMPT }))
  t.true(suspends({ state: 'cancelled' }))
  t.false(suspends({ state: 'cancelled' }, ['0.3.0', 'not a version']))
  t.false(suspends({ state: 'cancelled' }, ['0.4.0', '0.5.0']))
})

test('data migrations wait for the rollout', (t) => {
  const stepIn = (state: ReleaseRollout['state']): string | undefined =>
    migrationStep({ store: storeWith({ state }), sealedSpecs: {} as SealedSpecs }, new Set())?.name
  t.is(stepIn('stopped'), undefined)
  t.is(stepIn('succeeded'), 'end of clear text')
})

test('--force overrides a stopped rollout, but not one with a possible trial', (t) => {
  const raise = (fields: Partial<ReleaseRollout>, force: boolean) => () =>
    assertMayRaiseFormat(storeWith(fields), { force })
  t.throws(raise({ state: 'running' }, true), { message: /is in progress/ })
  t.throws(raise({ state: 'cancelled', turn: ATTEMPT }, true), { message: /is in progress/ })
  t.throws(raise({ state: 'stopped' }, false), { message: /is unfinished.*--force$/ })
  t.notThrows(raise({ state: 'stopped' }, true))
  t.notThrows(raise({ state: 'succeeded' }, false))
})
