import test from 'ava'
import * as fc from 'fast-check'
import { at } from './assert.ts'
import { Heap, NOT_IN_HEAP } from './heap.ts'

test('the first item is the smallest after any insertions, changes and removals', async (t) => {
  const anyStep = fc.tuple(fc.nat(19), fc.option(fc.nat(50)))
  await fc.assert(
    fc.property(fc.array(anyStep, { size: 'large' }), (steps) => {
      const items = Array.from({ length: 20 }, () => ({ key: Infinity, position: NOT_IN_HEAP }))
      const heap = new Heap<(typeof items)[number]>((a, b) => a.key < b.key)
      return steps.every(([index, key]) => {
        const item = at(items, index)
        item.key = key ?? Infinity
        if (key === null) heap.remove(item)
        else heap.put(item)
        return (heap.first?.key ?? Infinity) === Math.min(...items.map((other) => other.key))
      })
    }),
  )
  t.pass()
})
