/**
 * Oversized inputs and their expected errors, for each limit in `docs/reference/limits.md` that is
 * cheap to reach.
 */
import { gzipSync } from 'node:zlib'
import { MEDIA_TYPES } from '../../src/image/oci/oci-document.ts'
import { sha256 } from '../../src/image/oci/digest.ts'
import { Layout, dockerArchive, json, buildTar } from '../../src/image/testing/image-fixtures.ts'
import { extensionEntry } from '../../src/image/testing/tar-blocks.ts'
import { IMAGE } from '../harness/swarm.ts'

const MIB = 2 ** 20
const DAY_NS = 24 * 3600 * 1e9

/**
 * A request line (method and path) and a body, which is either bytes or a value to send as JSON.
 */
export type ApiRequest = readonly [line: string, body: object]

/** Maps a title to a function that builds the input, and the expected error. */
type LimitCases<T> = Readonly<Record<string, readonly [make: () => T, error: RegExp]>>

/** Builds a list of `length` elements. */
export function generate<T>(length: number, make: (index: number) => T): T[] {
  return Array.from({ length }, (_, index) => make(index))
}

const text = (length: number): string => 'x'.repeat(length)
const labels = (count: number): object => Object.fromEntries(generate(count, (n) => [`l${n}`, 'x']))
const load = (archive: Buffer): ApiRequest => ['POST /images/load', archive]
const LAYER = buildTar([{ path: 'file' }])

function service(spec: object, task: object = {}): ApiRequest {
  const TaskTemplate = { ContainerSpec: { Image: IMAGE }, ...task }
  return ['POST /services/create', { Name: 'large', TaskTemplate, ...spec }]
}

function serviceWithHealthCheck(check: object): ApiRequest {
  const Healthcheck = { Test: ['CMD', 'true'], ...check }
  return service({}, { ContainerSpec: { Image: IMAGE, Healthcheck } })
}

function secretOrConfig(table: string, sizeBytes: number, Name = 'large'): ApiRequest {
  return [`POST /${table}/create`, { Name, Data: Buffer.alloc(sizeBytes).toString('base64') }]
}

function loadLayout(root: (blobs: Layout) => object): ApiRequest {
  const blobs = new Layout()
  return load(blobs.tar([root(blobs)]))
}

function manifestDescriptor(index: number): object {
  return { mediaType: MEDIA_TYPES.manifest, digest: sha256(json(index)), size: 1 }
}

/** Oversized API requests. */
export const REQUESTS: LimitCases<ApiRequest> = {
  'a body of 100 MB': [() => service({ Labels: { a: text(100e6) } }), /larger than 4194304 bytes/],
  '60,000 labels': [() => service({ Labels: labels(60_000) }), /more than 20000 values/],
  'a million empty objects': [() => service({ a: generate(1e6, () => ({})) }), /than 20000 values/],
  'long filters': [() => [`GET /tasks?filters=${text(65_537)}`, {}], /65536 characters or fewer/],
  'a large service': [() => service({ Labels: { a: text(500_001) } }), /the limit is 500 KB/],
  'a large network': [
    () => ['POST /networks/create', { Name: 'n', Driver: 'overlay', Labels: { a: text(500_001) } }],
    /the limit is 500 KB/,
  ],
  'a long service name': [() => service({ Name: text(64) }), /63 characters or fewer/],
  'a million replicas': [
    () => service({ Mode: { Replicated: { Replicas: 1e6 } } }),
    /the limit of 10000\b/,
  ],
  'a million completions': [
    () => service({ Mode: { ReplicatedJob: { MaxConcurrent: 1, TotalCompletions: 1e6 } } }),
    /the limit of 10000\b/,
  ],
  'a large secret': [() => secretOrConfig('secrets', 512_000), /less than 512000 bytes/],
  'a large config': [() => secretOrConfig('configs', 1_024_000), /less than 1024000 bytes/],
  'a long secret name': [() => secretOrConfig('secrets', 1, text(65)), /only 64 /],
  'a long constraint': [
    () => service({}, { Placement: { Constraints: [`node.id==${text(1_024)}`] } }),
    /the limit is 1024 characters/,
  ],
  'a long health check': [
    () => serviceWithHealthCheck({ Test: ['CMD', text(32_769)] }),
    /than 32768 characters/,
  ],
  '10,001 retries': [() => serviceWithHealthCheck({ Retries: 10_001 }), /more than 10000\b/],
  'an interval of 15 days': [
    () => serviceWithHealthCheck({ Interval: 15 * DAY_NS }),
    /more than 336h/,
  ],
  'a large backup': [() => ['POST /skein/backup', Buffer.alloc(65 * MIB)], /than 67108864 bytes/],
  '5,001 image names': [
    () =>
      load(
        dockerArchive(
          generate(5_001, (index) => `large:${index}`),
          [LAYER],
        ),
      ),
    /image names: .*\b5000\b/,
  ],
  'a long image name': [
    () => [`POST /images/${IMAGE}/tag?repo=${text(256)}`, {}],
    /255 characters/,
  ],
  'a layer of 17 GiB': [
    () => {
      const hole = extensionEntry('x', `31 GNU.sparse.size=${17 * 2 ** 30}\n`)
      return load(dockerArchive(['large:1'], [Buffer.concat([hole, LAYER])]))
    },
    /more than 17179869184 bytes/,
  ],
  'an archive of 65 GiB': [
    () => load(Buffer.concat([extensionEntry('x', `20 size=${65 * 2 ** 30}\n`), LAYER])),
    /larger than 68719476736 bytes/,
  ],
  'directories 300 deep': [
    () => load(dockerArchive(['large:1'], [buildTar([{ path: `${'d/'.repeat(300)}f` }])])),
    /more than 256 directories/,
  ],
  '129 layers': [
    () =>
      load(
        dockerArchive(
          ['large:1'],
          generate(129, () => LAYER),
        ),
      ),
    /Layers: .*\b128\b/,
  ],
  'a large image config': [
    () => load(dockerArchive(['large:1'], [LAYER], { config: { Cmd: [text(4 * MIB)] } })),
    /the limit is 4194304/,
  ],
  'a large manifest': [
    () => loadLayout((blobs) => blobs.manifest({ a: text(4 * MIB) })),
    /the limit is 4194304/,
  ],
  '257 manifests': [
    () => loadLayout((blobs) => blobs.index(generate(257, manifestDescriptor))),
    /more than 256 manifests/,
  ],
  'an archive of 30,000 entries': [
    () => load(buildTar(generate(30_000, (index) => ({ path: `d${index}`, type: 'directory' })))),
    /more than 20000 entries/,
  ],
  '20 MB of data that is not an archive': [
    () => load(gzipSync(text(20e6), { level: 0 })),
    /image archive: tar/,
  ],
}

/** Oversized stack files. A number stands for a file of that many zero bytes. */
export const STACKS: LimitCases<string | number> = {
  'a gigabyte': [() => 2 ** 30, /larger than 16777216 bytes/],
  'three million values': [() => `x-list:\n${'- a\n'.repeat(3e6)}`, /more than 200000 values/],
  'three million values on one line': [
    () => `x-list: [${'a,'.repeat(3e6)}]`,
    /more than 200000 values/,
  ],
  'aliases for a billion values': [
    () =>
      `x-0: &0 a\n${generate(9, (n) => `x-${n + 1}: &${n + 1} [${`*${n},`.repeat(10)}]\n`).join('')}`,
    /more than 200000 values/,
  ],
  'an alias that contains itself': [() => 'x-a: &a [*a]', /\*a is inside its own anchor/],
}
