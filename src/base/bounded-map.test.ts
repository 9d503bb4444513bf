import test from 'ava'
import { BoundedMap } from './bounded-map.ts'

function fullMap(): BoundedMap<string, number> {
  return new BoundedMap(2, Object.entries({ a: 1, b: 2 }))
}

test('the oldest entry is evicted when the limit is exceeded', (t) => {
  const map = fullMap()
  map.set('c', 3)
  t.deepEqual([...map], Object.entries({ b: 2, c: 3 }))
  t.is(map.size, 2)
})

test('setting an existing key makes it the newest entry and evicts nothing', (t) => {
  const map = fullMap()
  map.set('a', 3)
  t.deepEqual([...map], Object.entries({ b: 2, a: 3 }))
})

test('reading an entry does not protect it from eviction', (t) => {
  const map = fullMap()
  t.is(map.get('a'), 1)
  t.true(map.has('a'))
  map.set('c', 3)
  t.false(map.has('a'))
})

test('deleting an entry frees its space', (t) => {
  const map = fullMap()
  t.true(map.delete('b'))
  t.false(map.delete('b'))
  map.set('c', 3)
  t.deepEqual([...map.values()], [1, 3])
})

test('only the newest initial entries are kept when they exceed the limit', (t) => {
  const map = new BoundedMap(2, Object.entries({ a: 1, b: 2, c: 3 }))
  t.deepEqual([...map.values()], [2, 3])
})
