import test from 'ava'
import { tmpdir } from 'node:os'
import { bytesAboveReserve } from '../../host/disk-space.ts'
import { DiskRoom } from './disk-reserve.ts'

test('what the disk has is lent, and no more', async (t) => {
  const room = new DiskRoom(tmpdir())
  const free = await bytesAboveReserve(tmpdir())
  await room.assertFor(free / 2)
  await room.take(1024)
  for (const call of [room.assertFor(2 * free), room.take(2 * free)]) {
    await t.throwsAsync(call, { code: 'STORAGE_FULL', message: /disk is full.*kept for/ })
  }
})
