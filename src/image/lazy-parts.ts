/** The parts of the image store that are loaded on first use. */
import { Lazy } from '../base/lazy.ts'
import type { PackComponents } from './packs/image-packs.ts'
import type { ImagePacks } from './packs/interfaces.ts'
import type { FinderComponents, SignatureFinder } from './signatures/signature-finder.ts'

export function lazySignatureFinder(components: FinderComponents): Lazy<SignatureFinder> {
  return new Lazy(async () => {
    const loaded = await import('./signatures/signature-finder.ts')
    return new loaded.SignatureFinder(components)
  })
}

export function lazyPacks(components: PackComponents): Lazy<ImagePacks> {
  return new Lazy(async () => {
    const loaded = await import('./packs/image-packs.ts')
    return new loaded.LocalImagePacks(components)
  })
}
