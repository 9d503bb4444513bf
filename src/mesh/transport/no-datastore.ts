/**
 * libp2p stores a record of every peer it has ever met and never deletes these records. Each
 * replaced node or non-member would cost 64 KiB forever, because the record retains the whole
 * buffer that it was sliced from. The mesh never reads these records, and libp2p works without
 * them.
 */
import { NotFoundError } from '@libp2p/interface'
import type { Libp2pOptions } from 'libp2p'

function* nothing(): Generator<never> {}

/** A datastore that stores nothing. */
export const noDatastore: NonNullable<Libp2pOptions['datastore']> = {
  has: () => false,
  get: () => {
    throw new NotFoundError()
  },
  put: (key) => key,
  delete: () => {},
  batch: () => ({ put: () => {}, delete: () => {}, commit: () => {} }),
  getMany: nothing,
  putMany: nothing,
  deleteMany: nothing,
  query: nothing,
  queryKeys: nothing,
}
