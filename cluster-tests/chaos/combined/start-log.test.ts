import test from 'ava'
import { SHOP } from '../workloads.ts'
import { skippedGates } from './gated-stack.ts'
import type { Start } from './start-log.ts'
import { escapedCanaries, movedSlots } from './till.ts'

function starts(...lines: readonly string[]): Start[] {
  return lines.map((line) => {
    const [service = '', version = '', node = 'n1', slot = '1'] = line.split(' ')
    return { service, version, node, slot }
  })
}

test('a service may run a version only after its dependency has', (t) => {
  const first = ['shop_db v1', 'shop_migrate v1', 'shop_app v1']
  t.deepEqual(skippedGates(SHOP, starts(...first, 'shop_db v2', 'shop_app v1', 'till v3')), [])
  t.deepEqual(skippedGates(SHOP, starts(...first, 'shop_app v2', 'shop_migrate v2')), [
    'shop_app ran v2 on n1 before shop_migrate',
    'shop_migrate ran v2 on n1 before shop_db',
  ])
})

test('a version that was not promoted may run only at the site of the canaries', (t) => {
  const log = starts('till v1 n2', 'till v2 n4', 'shop_app v2 n2', 'till v2 n5')
  t.deepEqual(escapedCanaries(log, new Set(['v1'])), ['v2 ran on n5'])
})

test('a slot may change its node, but not its site', (t) => {
  const log = starts('till v1 n1 1', 'till v1 n4 1', 'till v1 n2 2', 'till v1 n4 2')
  t.deepEqual(movedSlots(log), ['slot 2 ran at south and north'])
})
