/** Tests uploads on a full disk or over the limit, and pending blobs that become corrupted. */
import { readdirSync, writeFileSync } from 'node:fs'
import { PassThrough } from 'node:stream'
import test from 'ava'
import { systemClock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import { systemRandom } from '../../base/random.ts'
import { ContentStore } from '../storage/content-store.ts'
import { digestHex, sha256 } from '../oci/digest.ts'
import { stream, temporaryDirectory } from '../testing/image-fixtures.ts'
import { open, rejectionOf } from '../testing/store-helpers.ts'
import { UPLOADS_MAX, Uploads } from './uploads.ts'
import { PendingBlobs } from './pending-blobs.ts'

test('an upload that does not fit leaves nothing on the disk', async (t) => {
  await using directory = await temporaryDirectory()
  const content = await ContentStore.open({ random: systemRandom }, { directory: directory.path })
  const pending = await PendingBlobs.open(content, directory.path)
  let writesLeft = 2
  const retryIfDiskFull = (work: () => Promise<void>): Promise<void> =>
    writesLeft-- > 0 ? work() : Promise.reject(new SwarmError('STORAGE_FULL', 'full'))
  const system = { clock: systemClock, random: systemRandom }
  const uploads = new Uploads({ ...system, content, pending, retryIfDiskFull })
  const id = await uploads.begin()
  t.like(await rejectionOf(uploads.append(id, stream(Buffer.alloc(9), 3))), {
    code: 'STORAGE_FULL',
  })
  t.is(uploads.sizeOf(id), undefined)
  t.deepEqual(readdirSync(`${directory.path}/ingest`), [])
})

test('a blob that was corrupted while pending is rejected and can be pushed again', async (t) => {
  await using directory = await temporaryDirectory()
  const content = await ContentStore.open({ random: systemRandom }, { directory: directory.path })
  const bytes = Buffer.from('a layer')
  const digest = sha256(bytes)
  const push = async (pending: PendingBlobs): Promise<void> => {
    const blob = await content.stage()
    await blob.append(bytes)
    await pending.add(blob)
  }
  await push(await PendingBlobs.open(content, directory.path))
  writeFileSync(`${directory.path}/pushed/${digestHex(digest)}`, 'another')
  const pending = await PendingBlobs.open(content, directory.path)
  t.regex((await rejectionOf(pending.release(digest))).message, /damaged on disk; push it again/)
  t.is(pending.sizeOf(digest), undefined)
  await push(pending)
  t.true(await pending.release(digest))
  t.false(await pending.release(digest))
  t.deepEqual(Buffer.from(await content.document(digest)), bytes)
})

test('at the upload limit, a new upload is rejected if all existing ones are busy', async (t) => {
  await using directory = await temporaryDirectory()
  const store = await open(directory.path)
  const { uploads } = store.endpoint
  const bodies = Array.from({ length: UPLOADS_MAX }, () => new PassThrough())
  const busy: Promise<number>[] = []
  for (const body of bodies) busy.push(uploads.append(await uploads.begin(), body))
  await t.throwsAsync(uploads.begin(), { message: /100 uploads are in progress/ })
  for (const body of bodies) body.end()
  await Promise.all(busy)
  await t.notThrowsAsync(uploads.begin())
  await store.close()
})
