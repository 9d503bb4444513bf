/** Each of these inputs would keep a pattern that takes quadratic time busy for many minutes. */
import test from 'ava'
import { persistentMounts } from '../control/model/task-volumes.ts'
import { IgnoreRules } from '../compose/ignore-rules.ts'
import { mountTraits } from '../policy/admission/mount-traits.ts'
import { PER_NODE, withoutPasswords } from '../store/specs/local-volume.ts'
import { shortImage } from './changes/summaries.ts'
import { imageName } from './services/image-lookup.ts'

function long(unit: string): string {
  return unit.repeat(2_000_000 / unit.length)
}

test('a long image name is scanned once', (t) => {
  t.true(imageName(`${long(':')}/`).endsWith('/:latest'))
  t.is(shortImage(`${long('a')}:1@sha256:0`).length, long('a').length + ':1'.length)
})

test('the long name and options of a volume are scanned once', (t) => {
  const VolumeOptions = { DriverConfig: { Options: { type: 'tmpfs', o: long(',') } } }
  const Mounts = [{ Type: 'volume', Source: long('{{'), Target: '/data', VolumeOptions }] as const
  t.false(PER_NODE.test(long('{{')))
  t.is(persistentMounts({ ContainerSpec: { Image: 'web', Mounts } }).length, 1)
  t.deepEqual(mountTraits(Mounts, 'Mounts'), [])
  t.true(withoutPasswords(long('//a:')) === long('//a:'))
})

test('an ignore rule with many stars does not backtrack', (t) => {
  const rules = IgnoreRules.parse(`${'*a'.repeat(30)}b\n${'**/a/'.repeat(30)}b`, '.dockerignore')
  t.false(rules.excludes('a'.repeat(200)))
  t.false(rules.excludes(`${'a/'.repeat(200)}c`))
  t.true(rules.excludes(`${'a/'.repeat(200)}b/c`))
})
