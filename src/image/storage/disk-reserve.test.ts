import test from 'ava'
import { tmpdir } from 'node:os'
import { bytesAboveReserve } from '../../host/disk-space.ts'
import { DiskReserve } from './disk-reserve.ts'

test('writes may use the free space but not the reserve', async (t) => {
  const reserve = new DiskReserve(tmpdir())
  const free = await bytesAboveReserve(tmpdir())
  await reserve.assertFits(free / 2)
  await reserve.consume(1024)
  for (const call of [reserve.assertFits(2 * free), reserve.consume(2 * free)]) {
    await t.throwsAsync(call, { code: 'STORAGE_FULL', message: /disk is full.*reserved for/ })
  }
})
