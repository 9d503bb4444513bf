import test from 'ava'
import { isLowOnDisk, lowSpaceBytes } from './disk-space.ts'

const MIB = 1024 ** 2
const GIB = 1024 ** 3

test('the threshold for a nearly full disk suits its size', (t) => {
  t.is(lowSpaceBytes(64 * MIB, false), 16 * MIB)
  t.is(lowSpaceBytes(GIB, false), 128 * MIB)
  t.is(lowSpaceBytes(4e9, false), 400e6)
  t.is(lowSpaceBytes(1e12, false), 5 * GIB)
  t.is(lowSpaceBytes(0, false), 0, 'a file system that reports no size is never full')
})

test('a disk needs more space to recover than to stay healthy', (t) => {
  t.is(lowSpaceBytes(4e9, true), 600e6)
})

test('a disk that cannot be measured keeps its condition', (t) => {
  t.true(isLowOnDisk('/does/not/exist', true))
  t.false(isLowOnDisk('/does/not/exist', false))
})
