/**
 * libp2p writes down every peer that it ever met, and forgets none: a node that was replaced, or a
 * stranger at the door, would cost 64 KiB for ever, since such a note keeps the whole buffer that
 * it was cut from. Nothing of ours asks for these notes, and libp2p does without.
 */
import { NotFoundError } from '@libp2p/interface'
import type { Libp2pOptions } from 'libp2p'

function* nothing(): Generator<never> {}

/** Keeps nothing. */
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
