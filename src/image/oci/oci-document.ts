/**
 * Decodes and validates OCI and Docker image documents: index, manifest, config and
 * `manifest.json`.
 *
 * It rejects schema 1, foreign and non-distributable layers, unknown layer media types, and
 * documents that are both an index and a manifest (CVE-2021-41190). Sources: OCI image-spec 1.1
 * `manifest.md`, `image-index.md`, `config.md`; Docker image manifest v2 schema 2; CNCF TAG
 * Runtime, "Wasm OCI Artifact layout".
 */
import * as z from 'zod'
import { SwarmError } from '../../base/errors.ts'
import { isDigest, type Digest } from './digest.ts'
import { schemaErrorText } from '../../base/schema-issues.ts'

/** Media types that Skein writes. */
export const MEDIA_TYPES = {
  index: 'application/vnd.oci.image.index.v1+json',
  manifest: 'application/vnd.oci.image.manifest.v1+json',
  config: 'application/vnd.oci.image.config.v1+json',
  layer: 'application/vnd.oci.image.layer.v1.tar',
  gzipLayer: 'application/vnd.oci.image.layer.v1.tar+gzip',
  zstdLayer: 'application/vnd.oci.image.layer.v1.tar+zstd',
} as const

/** The media types of a Wasm artifact, whose only layer is a bare module. */
export const WASM_TYPES = {
  config: 'application/vnd.wasm.config.v0+json',
  layer: 'application/wasm',
} as const

/** The layer types of cosign's signatures (`cosign-signature.ts`). */
export const SIGNATURE_TYPES = {
  simple: 'application/vnd.dev.cosign.simplesigning.v1+json',
  bundle: 'application/vnd.dev.sigstore.bundle.v0.3+json',
} as const

/** The path of a Wasm artifact's module in a container. */
export const WASM_MODULE_PATH = '/module.wasm'

/** @limit images Layers of an image. Docker has the same limit. */
export const MAX_LAYERS = 128
const MAX_INDEX_ENTRIES = 1024

const INDEX_TYPES: ReadonlySet<string> = new Set([
  MEDIA_TYPES.index,
  'application/vnd.docker.distribution.manifest.list.v2+json',
])
const MANIFEST_TYPES: ReadonlySet<string> = new Set([
  MEDIA_TYPES.manifest,
  'application/vnd.docker.distribution.manifest.v2+json',
])
const LAYER_TYPES: ReadonlySet<string> = new Set([
  MEDIA_TYPES.layer,
  MEDIA_TYPES.gzipLayer,
  MEDIA_TYPES.zstdLayer,
  'application/vnd.docker.image.rootfs.diff.tar',
  'application/vnd.docker.image.rootfs.diff.tar.gzip',
  'application/vnd.docker.image.rootfs.diff.tar.zstd',
])
const CONFIG_TYPES: ReadonlySet<string> = new Set([
  MEDIA_TYPES.config,
  'application/vnd.docker.container.image.v1+json',
])

const digest = z.custom<Digest>(isDigest, 'must be a sha256 digest')
const platform = z.object({
  os: z.string(),
  architecture: z.string(),
  variant: z.string().optional(),
})
const annotations = z.record(z.string(), z.string()).nullish()
const descriptor = z.object({
  mediaType: z.string(),
  digest,
  size: z.int().nonnegative(),
  platform: platform.nullish(),
  annotations,
})
const index = z.object({
  schemaVersion: z.literal(2),
  mediaType: z.string().optional(),
  manifests: z.array(descriptor).max(MAX_INDEX_ENTRIES),
})
const manifest = z.object({
  schemaVersion: z.literal(2),
  mediaType: z.string().optional(),
  config: descriptor,
  layers: z.array(descriptor).max(MAX_LAYERS),
})
const attestation = z.object({
  layers: z.array(z.object({ mediaType: z.literal('application/vnd.in-toto+json') })).min(1),
})
const text = z.string().nullish()
const strings = z.array(z.string()).nullish()
const set = z.record(z.string(), z.unknown()).nullish()
/** A Docker extension to the OCI config. Malformed extensions are treated as absent. */
const healthcheck = z.object({
  Test: z.array(z.string()).exactOptional(),
  Interval: z.int().exactOptional(),
  Timeout: z.int().exactOptional(),
  Retries: z.int().exactOptional(),
  StartPeriod: z.int().exactOptional(),
  StartInterval: z.int().exactOptional(),
})
/** A build step, which may or may not have produced a layer. */
const historyStep = z.object({
  created: text,
  created_by: text,
  comment: text,
  empty_layer: z.boolean().nullish(),
})
const config = z.object({
  created: z.string().nullish(),
  author: text.catch(undefined),
  comment: text.catch(undefined),
  docker_version: text.catch(undefined),
  history: z.array(historyStep).nullish().catch(undefined),
  os: z.string(),
  architecture: z.string(),
  variant: z.string().optional(),
  config: z
    .object({
      User: z.string().nullish(),
      Env: strings,
      Entrypoint: strings,
      Cmd: strings,
      WorkingDir: z.string().nullish(),
      StopSignal: z.string().nullish(),
      Labels: z.record(z.string(), z.string()).nullish(),
      Volumes: set,
      ExposedPorts: set,
      Healthcheck: healthcheck.nullish().catch(undefined),
      Shell: strings.catch(undefined),
      OnBuild: strings.catch(undefined),
    })
    .nullish(),
  rootfs: z.object({ type: z.literal('layers'), diff_ids: z.array(digest).max(MAX_LAYERS) }),
})
/** Presents the config of a Wasm artifact as that of an image which runs the module. */
const wasmConfig = z
  .object({
    created: text,
    author: text,
    os: z.string(),
    architecture: z.literal('wasm'),
    layerDigests: z.array(digest).length(1),
  })
  .transform(({ layerDigests, ...fields }): ConfigDocument => ({
    ...fields,
    config: { Entrypoint: [WASM_MODULE_PATH] },
    rootfs: { type: 'layers', diff_ids: layerDigests },
  }))
const dockerArchive = z.array(
  z.object({ Config: z.string(), RepoTags: strings, Layers: z.array(z.string()).max(MAX_LAYERS) }),
)

/** A reference to a blob with its size and type. */
export type Descriptor = z.infer<typeof descriptor>
/** A list of manifests. */
type IndexDocument = z.infer<typeof index>
/** One image for one platform. */
export type ManifestDocument = z.infer<typeof manifest>
/** An image's default settings and the uncompressed digests of its layers. */
export type ConfigDocument = z.infer<typeof config>
/** `manifest.json` of a docker-archive. */
export type DockerArchiveDocument = z.infer<typeof dockerArchive>

/** The document that a manifest digest refers to. */
type ImageDocument =
  | { readonly type: 'index'; readonly index: IndexDocument }
  | { readonly type: 'manifest'; readonly manifest: ManifestDocument }

/**
 * Decodes an index or a manifest. `subject` prefixes error messages.
 * @throws INVALID_ARGUMENT
 */
export function decodeImageDocument(bytes: Uint8Array, subject: string): ImageDocument {
  const json = parseJson(bytes, subject)
  rejectSchema1(json, subject)
  const isIndex = 'manifests' in json
  if (isIndex === 'layers' in json) throw invalid(subject, 'neither an index nor a manifest')
  if (isIndex) {
    const decoded = validate(index, json, subject)
    checkMediaType(decoded.mediaType, INDEX_TYPES, subject)
    return { type: 'index', index: decoded }
  }
  const decoded = validate(manifest, json, subject)
  checkMediaType(decoded.mediaType, MANIFEST_TYPES, subject)
  if (!isWasmArtifact(decoded)) {
    checkMediaType(decoded.config.mediaType, CONFIG_TYPES, `${subject}: config`)
    for (const layer of decoded.layers) checkLayer(layer, subject)
  } else if (decoded.layers.length !== 1 || decoded.layers[0]?.mediaType !== WASM_TYPES.layer) {
    throw invalid(subject, `a Wasm artifact must have one layer, of type ${WASM_TYPES.layer}`)
  }
  return { type: 'manifest', manifest: decoded }
}

/**
 * Returns the media type of an index or manifest, even if the document does not describe an image.
 * @throws INVALID_ARGUMENT
 */
export function detectMediaType(bytes: Uint8Array, subject: string): string {
  const json = parseJson(bytes, subject)
  const declared = 'mediaType' in json ? String(json.mediaType) : ''
  if (INDEX_TYPES.has(declared) || MANIFEST_TYPES.has(declared)) return declared
  return 'manifests' in json ? MEDIA_TYPES.index : MEDIA_TYPES.manifest
}

export function isWasmArtifact(document: ManifestDocument): boolean {
  return document.config.mediaType === WASM_TYPES.config
}

/** Whether a manifest is a build attestation, which builders push alongside an image. */
export function isAttestation(bytes: Uint8Array): boolean {
  return attestation.safeParse(parseJson(bytes, 'manifest')).success
}

/** Builds the descriptor of a blob. */
export function toDescriptor(
  mediaType: string,
  blob: { readonly digest: Digest; readonly sizeBytes: number },
): Descriptor {
  return { mediaType, digest: blob.digest, size: blob.sizeBytes }
}

/** Encodes the manifest of a locally created image. The output is deterministic. */
export function encodeManifest(
  configDescriptor: Descriptor,
  layers: readonly Descriptor[],
): Uint8Array {
  const document = {
    schemaVersion: 2,
    mediaType: MEDIA_TYPES.manifest,
    config: configDescriptor,
    layers,
  }
  return Buffer.from(JSON.stringify(document))
}

/** Decodes an image config. @throws INVALID_ARGUMENT */
export function decodeConfig(bytes: Uint8Array, subject: string): ConfigDocument {
  const json = parseJson(bytes, subject)
  const isArtifact = 'layerDigests' in json && !('rootfs' in json)
  return validate(isArtifact ? wasmConfig : config, json, subject)
}

/** Decodes `manifest.json` of a docker-archive. @throws INVALID_ARGUMENT */
export function decodeDockerArchive(bytes: Uint8Array): DockerArchiveDocument {
  return validate(dockerArchive, parseJson(bytes, 'manifest.json'), 'manifest.json')
}

/** Whether a descriptor may reference an image (an attestation or an artifact does not). */
export function mayReferenceImage(entry: Descriptor): boolean {
  if (entry.annotations?.['vnd.docker.reference.type'] !== undefined) return false
  return INDEX_TYPES.has(entry.mediaType) || MANIFEST_TYPES.has(entry.mediaType)
}

/** @throws INVALID_ARGUMENT unless `bytes` hold a JSON object */
export function parseJson(bytes: Uint8Array, subject: string): object {
  try {
    const json: unknown = JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(bytes))
    if (typeof json === 'object' && json !== null) return json
  } catch (error) {
    throw new SwarmError('INVALID_ARGUMENT', `${subject}: not JSON`, { cause: error })
  }
  throw invalid(subject, 'not a JSON object')
}

function validate<T>(schema: z.ZodType<T>, json: object, subject: string): T {
  const result = schema.safeParse(json)
  if (result.success) return result.data
  throw invalid(subject, schemaErrorText(result.error, 'document'))
}

function rejectSchema1(json: object, subject: string): void {
  if (!('schemaVersion' in json) || json.schemaVersion !== 1) return
  throw invalid(subject, 'image manifest schema 1 is not supported')
}

function checkMediaType(
  mediaType: string | undefined,
  allowed: ReadonlySet<string>,
  subject: string,
): void {
  if (mediaType === undefined || allowed.has(mediaType)) return
  throw invalid(subject, `media type ${JSON.stringify(mediaType)} is not supported`)
}

function checkLayer(layer: Descriptor, subject: string): void {
  if (/foreign|nondistributable/.test(layer.mediaType)) {
    throw invalid(subject, 'foreign (non-distributable) layers are not supported')
  }
  checkMediaType(layer.mediaType, LAYER_TYPES, `${subject}: layer`)
}

export function invalid(subject: string, reason: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `${subject}: ${reason}`)
}
