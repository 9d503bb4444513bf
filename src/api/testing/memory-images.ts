import { systemClock, wallTimeText } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { ImageSummary, Images } from '../../image/interfaces.ts'

/** An in-memory image store. `load` treats the content of the archive as the image's tag. */
export class MemoryImages implements Images {
  readonly #images = new Map<string, ImageSummary>()

  add(tag: string, digest = `sha256:${'a'.repeat(64)}`): void {
    this.#images.set(tag, {
      id: `sha256:${'b'.repeat(64)}`,
      digest,
      tags: [tag],
      sizeBytes: 1_984_132,
      createdAt: wallTimeText(systemClock.wallMs()),
      labels: {},
      platform: { os: 'linux', architecture: 'amd64' },
    })
  }

  ensure(): Promise<never> {
    return Promise.reject(new SwarmError('UNIMPLEMENTED', 'images: fixture'))
  }

  find(reference: string): Promise<ImageSummary | undefined> {
    const found = [...this.#images.values()].find(
      (image) => image.tags.includes(reference) || image.id.startsWith(`sha256:${reference}`),
    )
    return Promise.resolve(found)
  }

  async resolve(reference: string): ReturnType<Images['resolve']> {
    const image = await this.find(reference)
    if (image === undefined) return undefined
    return { digest: image.digest, platforms: [image.platform] }
  }

  whyUnobtainable(_reference: string): ReturnType<Images['whyUnobtainable']> {
    return Promise.resolve(undefined)
  }

  volumes(): ReturnType<Images['volumes']> {
    return Promise.resolve([])
  }

  signatures(): ReturnType<Images['signatures']> {
    return Promise.resolve({ signatures: [], problems: [] })
  }

  list(): Promise<ImageSummary[]> {
    return Promise.resolve([...this.#images.values()])
  }

  async *load(tar: AsyncIterable<Uint8Array>): AsyncGenerator<string> {
    const chunks: Uint8Array[] = []
    for await (const chunk of tar) chunks.push(chunk)
    const tag = Buffer.concat(chunks).toString('utf8').trim()
    if (!/^[a-z0-9./:-]+$/.test(tag)) {
      throw new SwarmError('INVALID_ARGUMENT', 'image archive: not a tar')
    }
    this.add(tag)
    yield `Loaded image: ${tag}`
  }

  async remove(reference: string): Promise<{ untagged: string[]; deleted: string[] }> {
    if ((await this.find(reference)) === undefined) {
      throw new SwarmError('NOT_FOUND', `No such image: ${reference}`)
    }
    this.#images.delete(reference)
    return { untagged: [reference], deleted: [] }
  }
}
