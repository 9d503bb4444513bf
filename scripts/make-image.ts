/**
 * Builds a small demo image from programs on this machine, without a registry: `node
 * scripts/make-image.ts OUTPUT [TAG [BUSYBOX ARCH]]`. The last two arguments build it for another
 * architecture.
 *
 * The archive is both an OCI layout and a docker-archive. Its binaries come from the first of these
 * that is available: a static BusyBox, a dynamic BusyBox with its libraries, or the running Node.js
 * binary and `sh` with their libraries. By default, a container serves
 * `replica <hostname> on <$NODE>` over HTTP on port 80 (or `$PORT`). The image can also run
 * commands such as `sleep 1000` and `sh -c …`. PID 1 exits immediately on SIGTERM. The same input
 * files always produce the same digest.
 */
import { execFile } from 'node:child_process'
import { access, mkdir, readFile, realpath, writeFile } from 'node:fs/promises'
import { dirname, resolve } from 'node:path'
import { promisify } from 'node:util'
import { SwarmError, errorText } from '../src/base/errors.ts'
import { archiveDocuments, blobPath } from '../src/image/archives/archive-writer.ts'
import { sha256, type Digest } from '../src/image/oci/digest.ts'
import { MEDIA_TYPES } from '../src/image/oci/oci-document.ts'
import { hostPlatform, normalisePlatform, type Platform } from '../src/image/oci/platform.ts'
import { canonicalTag, familiarName, parseReference } from '../src/image/oci/reference.ts'
import { tarEnd, tarMember, type TarMember } from '../src/formats/tar/tar-writer.ts'

interface DemoImage {
  /** Absolute path of the tar. */
  readonly output: string
  /** For example, `web:1`. */
  readonly tag: string
  /** Digest of the manifest. */
  readonly digest: string
  readonly sizeBytes: number
  /** Source of the image's programs. */
  readonly source: 'static busybox' | 'busybox' | 'node'
}

/** The image's files, keyed by path without a leading slash. */
type Files = Map<string, { readonly member: TarMember; readonly content?: Uint8Array }>

interface Programs {
  readonly source: DemoImage['source']
  readonly files: Files
  /** Contents of `/bin/serve`. */
  readonly serve: string
}

interface CrossTarget {
  readonly busybox: string
  readonly platform: Platform
}

const DEFAULT_TAG = 'skein-demo:1'
const BUSYBOX_PATHS = ['/bin/busybox', '/usr/bin/busybox']
const SHELL_PATH = '/bin/sh'
const SEARCH_PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'
const EXECUTABLE = 0o755
const STICKY = 0o1777
const CREATED = '1970-01-01T00:00:00Z'

/**
 * The shell remains PID 1 because BusyBox's httpd would ignore SIGTERM there: the kernel drops
 * signals that PID 1 does not handle. Using `wait` lets the trap run immediately.
 */
const BUSYBOX_SERVE = `#!/bin/sh
for directory in /run/www /tmp/www /dev/shm/www; do
  mkdir -p "$directory" 2>/dev/null && : > "$directory/index.html" && break
done
echo "replica \${HOSTNAME:-$(hostname)} on \${NODE:-unknown}" > "$directory/index.html"
trap 'exit 0' TERM INT
httpd -f -p "\${PORT:-80}" -h "$directory" &
wait "$!"
`

const NODE_SERVE = `#!/bin/node
const { createServer } = require('node:http')
const { hostname } = require('node:os')
const { HOSTNAME = hostname(), NODE = 'unknown', PORT = '80' } = process.env
const body = \`replica \${HOSTNAME} on \${NODE}\\n\`
const length = Buffer.byteLength(body)
const headers = { 'content-type': 'text/plain', 'content-length': length, connection: 'close' }
createServer((_, response) => response.writeHead(200, headers).end(body)).listen(Number(PORT))
for (const name of ['SIGTERM', 'SIGINT']) process.on(name, () => process.exit(0))
`

const NODE_SLEEP = `#!/bin/node
setTimeout(() => {}, Number(process.argv[2] ?? 0) * 1000)
for (const name of ['SIGTERM', 'SIGINT']) process.on(name, () => process.exit(0))
`

/**
 * Builds the image and writes its archive.
 * @throws FAILED_PRECONDITION if `ldd` cannot list a program's libraries
 */
export async function makeDemoImage(options: {
  readonly output: string
  readonly tag?: string
  /** Source of the programs. Default: BusyBox if it is available, otherwise Node. */
  readonly from?: 'busybox' | 'node'
  /** Contents of `/content`. Different contents produce different images. */
  readonly content?: Uint8Array
  /** Builds the image for another platform, from a static BusyBox for that platform. */
  readonly foreign?: CrossTarget
}): Promise<DemoImage> {
  const name = canonicalTag(parseReference(options.tag ?? DEFAULT_TAG))
  const { foreign } = options
  const busybox = options.from === 'node' ? undefined : await busyboxPrograms(foreign?.busybox)
  const programs = busybox ?? (await nodePrograms())
  addBaseFiles(programs)
  if (options.content !== undefined) {
    addMember(programs.files, { path: 'content' }, options.content)
  }
  const layer = buildLayerTar(programs.files)
  const { tar, digest } = buildImageTar(layer, name, foreign?.platform ?? hostPlatform())
  const output = resolve(options.output)
  await mkdir(dirname(output), { recursive: true })
  await writeFile(output, tar)
  const sizeBytes = tar.length
  return { output, tag: familiarName(name), digest, sizeBytes, source: programs.source }
}

async function busyboxPrograms(foreign?: string): Promise<Programs | undefined> {
  const hostBusybox = await firstExisting(BUSYBOX_PATHS)
  if (hostBusybox === undefined) return undefined
  const { stdout } = await promisify(execFile)(hostBusybox, ['--list'])
  const path = foreign ?? hostBusybox
  const applets = stdout.split('\n').filter((applet) => /^[a-z0-9_[-]+$/.test(applet))
  if (!applets.includes('httpd') || !applets.includes('sh')) return undefined
  const files: Files = new Map()
  const libraries = await sharedLibraries(path)
  await addFile(files, path, 'bin/busybox')
  for (const library of libraries) await addFile(files, library, library.slice(1))
  for (const applet of applets.filter((candidate) => candidate !== 'busybox')) {
    addMember(files, { path: `bin/${applet}`, type: 'symlink', linkPath: 'busybox', mode: 0o777 })
  }
  const source = libraries.length === 0 ? 'static busybox' : 'busybox'
  return { source, files, serve: BUSYBOX_SERVE }
}

async function nodePrograms(): Promise<Programs> {
  const files: Files = new Map()
  for (const [path, target] of [
    [process.execPath, 'bin/node'],
    [SHELL_PATH, 'bin/sh'],
  ] as const) {
    await addFile(files, path, target)
    for (const library of await sharedLibraries(path))
      await addFile(files, library, library.slice(1))
  }
  addMember(files, { path: 'bin/sleep', mode: EXECUTABLE }, Buffer.from(NODE_SLEEP))
  return { source: 'node', files, serve: NODE_SERVE }
}

/** Returns the shared libraries and loader that `ldd` lists; none for a static program. */
async function sharedLibraries(path: string): Promise<string[]> {
  let text: string
  try {
    text = (await promisify(execFile)('ldd', [path])).stdout
  } catch (error) {
    const message = errorText(error)
    if (/not a dynamic executable|not a valid dynamic program/i.test(message)) return []
    throw new SwarmError('FAILED_PRECONDITION', `ldd ${path}: failed`, { cause: error })
  }
  return [...text.matchAll(/(?:=>\s+|^\s+)(\/\S+)/gm)].map((match) => match[1] ?? '')
}

async function addFile(files: Files, source: string, path: string): Promise<void> {
  const content = await readFile(await realpath(source))
  addMember(files, { path, mode: EXECUTABLE }, content)
}

function addMember(files: Files, member: TarMember, content?: Uint8Array): void {
  files.set(member.path, content === undefined ? { member } : { member, content })
}

function addBaseFiles({ files, serve }: Programs): void {
  addMember(files, { path: 'bin/serve', mode: EXECUTABLE }, Buffer.from(serve))
  const passwd = 'root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n'
  addMember(files, { path: 'etc/passwd' }, Buffer.from(passwd))
  addMember(files, { path: 'etc/group' }, Buffer.from('root:x:0:\nnogroup:x:65534:\n'))
  for (const path of ['dev', 'proc', 'root', 'run', 'sys', 'var']) {
    addMember(files, { path, type: 'directory' })
  }
  addMember(files, { path: 'tmp', type: 'directory', mode: STICKY })
}

/** Builds a reproducible layer: sorted, parents before children, with all timestamps zero. */
function buildLayerTar(files: Files): Buffer {
  const all: Files = new Map(files)
  for (const path of files.keys()) {
    for (let end = path.indexOf('/'); end !== -1; end = path.indexOf('/', end + 1)) {
      const parent = path.slice(0, end)
      if (!all.has(parent)) addMember(all, { path: parent, type: 'directory' })
    }
  }
  const paths = [...all.keys()].toSorted()
  const parts = paths.map((path) => {
    const file = all.get(path)
    return file === undefined ? Buffer.alloc(0) : tarMember(file.member, file.content)
  })
  return Buffer.concat([...parts, tarEnd()])
}

function buildImageTar(
  layer: Buffer,
  name: string,
  platform: Platform,
): { readonly tar: Buffer; readonly digest: string } {
  const blobs = new Map<string, Uint8Array>()
  const add = (
    mediaType: string,
    content: Uint8Array,
  ): { readonly mediaType: string; readonly digest: Digest; readonly size: number } => {
    const digest = sha256(content)
    blobs.set(blobPath(digest), content)
    return { mediaType, digest, size: content.length }
  }
  const layerEntry = add(MEDIA_TYPES.layer, layer)
  const config = add(MEDIA_TYPES.config, json(imageConfig(layerEntry.digest, platform)))
  const document = {
    schemaVersion: 2,
    mediaType: MEDIA_TYPES.manifest,
    config,
    layers: [layerEntry],
  }
  const manifest = add(MEDIA_TYPES.manifest, json(document))
  const documents = archiveDocuments([{ root: manifest, manifest: document, names: [name] }])
  const members = [...documents, ...blobs]
  const parts = members.map(([path, content]) => tarMember({ path }, content))
  return { tar: Buffer.concat([...parts, tarEnd()]), digest: manifest.digest }
}

function imageConfig(diffId: string, platform: Platform): object {
  return {
    created: CREATED,
    ...platform,
    config: {
      Env: [`PATH=${SEARCH_PATH}`],
      Cmd: ['/bin/serve'],
      WorkingDir: '/',
      ExposedPorts: { '80/tcp': {} },
      StopSignal: 'SIGTERM',
    },
    rootfs: { type: 'layers', diff_ids: [diffId] },
    history: [{ created: CREATED, created_by: 'skein scripts/make-image.ts' }],
  }
}

function json(value: object): Buffer {
  return Buffer.from(JSON.stringify(value))
}

async function firstExisting(paths: readonly string[]): Promise<string | undefined> {
  for (const path of paths) {
    try {
      await access(path)
      return path
    } catch (error) {
      if (!(error instanceof Error && 'code' in error && error.code === 'ENOENT')) throw error
    }
  }
  return undefined
}

if (import.meta.main) {
  const [output, tag, busybox, architecture] = process.argv.slice(2)
  if (output === undefined) {
    process.stderr.write('usage: node scripts/make-image.ts OUTPUT [TAG [BUSYBOX ARCH]]\n')
    process.exitCode = 2
  } else {
    const image = await makeDemoImage({
      output,
      ...(tag !== undefined && { tag }),
      ...(busybox !== undefined &&
        architecture !== undefined && {
          foreign: { busybox, platform: normalisePlatform({ os: 'linux', architecture }) },
        }),
    })
    process.stdout.write(`${JSON.stringify(image)}\n`)
  }
}
