/** Builds both kinds of WebAssembly image around a module. */
import { NAME_ANNOTATION } from '../archives/archive-images.ts'
import { MEDIA_TYPES } from '../oci/oci-document.ts'
import { parsePlatform } from '../oci/platform.ts'
import { Layout, buildTar, json, type Blob } from './image-fixtures.ts'

/** Adds an ordinary image whose entry point is the module. */
export function addWasmImage(
  layout: Layout,
  module: Uint8Array,
  { platform = 'wasi/wasm', args = [] }: { platform?: string; args?: readonly string[] } = {},
): Blob {
  const tar = buildTar([{ path: 'app.wasm', content: module, mode: 0o644 }])
  return layout.image([{ blob: tar, tar, type: MEDIA_TYPES.layer }], {
    platform: parsePlatform(platform),
    config: { Entrypoint: ['/app.wasm'], Cmd: args },
  })
}

/** Adds a Wasm OCI artifact. */
export function addWasmArtifact(layout: Layout, module: Uint8Array, os = 'wasip1'): Blob {
  const layer = layout.add('application/wasm', module)
  const document = json({ architecture: 'wasm', os, layerDigests: [layer.digest] })
  const config = layout.add('application/vnd.wasm.config.v0+json', document)
  return layout.manifest({ schemaVersion: 2, config, layers: [layer] })
}

/** Returns an archive that `load` accepts, with the image that `add` returns. */
export function archiveOf(name: string, add: (layout: Layout) => Blob): Buffer {
  const layout = new Layout()
  return layout.tar([{ ...add(layout), annotations: { [NAME_ANNOTATION]: name } }])
}
