/**
 * Builds the benchmark's image archives, from the layers that `layers.sh` creates or from random
 * bytes.
 */
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { makeDemoImage } from '../../scripts/make-image.ts'
import { archiveDocuments, blobPath } from '../../src/image/archives/archive-writer.ts'
import { sha256 } from '../../src/image/oci/digest.ts'
import { MEDIA_TYPES } from '../../src/image/oci/oci-document.ts'
import { canonicalTag, parseReference } from '../../src/image/oci/reference.ts'
import { buildConfig, type Blob } from '../../src/image/testing/image-fixtures.ts'
import { tarEnd, tarMember } from '../../src/formats/tar/tar-writer.ts'

/** The layers that `layers.sh` builds. */
type LayerName = 'minbase' | 'minbase-updated' | 'node' | 'app' | 'app-changed'

export interface Archive {
  readonly path: string
  readonly tag: string
  /** Size of each layer as stored in the archive, base layer first. */
  readonly layerBytes: readonly number[]
}

/** Builds archives in one directory from the layers in another. */
export class Archives {
  readonly #layers: string
  readonly #output: string

  /** Builds the layers first, unless they are already cached in `layers`. */
  constructor(layers: string, output: string) {
    execFileSync(join(import.meta.dirname, 'layers.sh'), [layers], { stdio: 'inherit' })
    this.#layers = layers
    this.#output = output
  }

  /** Builds an image with gzip layers, as a registry would serve it. */
  fromLayers(tag: string, names: readonly LayerName[]): Archive {
    const blobs = new Map<string, Uint8Array>()
    const add = (mediaType: string, content: Uint8Array): Blob => {
      const digest = sha256(content)
      blobs.set(blobPath(digest), content)
      return { mediaType, digest, size: content.length }
    }
    const diffIds = names.map((name) => sha256(this.#read(`${name}.tar`)))
    const layers = names.map((name) => add(MEDIA_TYPES.gzipLayer, this.#read(`${name}.tar.gz`)))
    const config = add(MEDIA_TYPES.config, buildConfig(diffIds))
    const manifest = { schemaVersion: 2, mediaType: MEDIA_TYPES.manifest, config, layers }
    const root = add(MEDIA_TYPES.manifest, Buffer.from(JSON.stringify(manifest)))
    const reference = canonicalTag(parseReference(tag))
    const documents = archiveDocuments([{ root, manifest, names: [reference] }])
    const members = [...documents, ...blobs].map(([path, bytes]) => tarMember({ path }, bytes))
    const path = this.#archivePath(tag)
    writeFileSync(path, Buffer.concat([...members, tarEnd()]))
    return { path, tag, layerBytes: layers.map(({ size }) => size) }
  }

  /** Builds an image with `sizeBytes` of incompressible data. */
  async random(tag: string, sizeBytes: number): Promise<Archive> {
    const path = this.#archivePath(tag)
    await makeDemoImage({ output: path, tag, content: randomBytes(sizeBytes) })
    return { path, tag, layerBytes: [sizeBytes] }
  }

  #read(file: string): Buffer {
    return readFileSync(join(this.#layers, file))
  }

  #archivePath(tag: string): string {
    return join(this.#output, `${tag.replace(':', '-')}.tar`)
  }
}
