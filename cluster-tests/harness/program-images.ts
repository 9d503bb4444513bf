/**
 * Images that stand in for public ones, because no registry is reachable. Each has the real program
 * from this machine, its shared libraries and BusyBox.
 */
import { execFileSync, spawnSync } from 'node:child_process'
import {
  globSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  realpathSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join, normalize } from 'node:path'
import { ROOT } from '../../scripts/daemon-process.ts'

export interface LayerImage {
  readonly tar: Uint8Array
  /** The `config` section of the image's configuration. */
  readonly config: object
}

interface Contents {
  /** Paths on this machine, which the image has too, along with the libraries that they need. */
  readonly programs?: readonly string[]
  readonly folders?: readonly string[]
  /** Executable text files, by their paths in the image. */
  readonly files?: Readonly<Record<string, string>>
  readonly config: object
}

const ACCOUNTS = {
  '/etc/passwd': 'root:x:0:0::/root:/bin/sh\npostgres:x:999:999::/var/lib/postgresql:/bin/sh\n',
  '/etc/group': 'root:x:0:\npostgres:x:999:\n',
}

const outputOf = (file: string, ...args: readonly string[]): string =>
  execFileSync(file, args, { encoding: 'utf8' }).trim()

const locate = (program: string): string => realpathSync(outputOf('which', program))

function librariesOf(program: string): string[] {
  // ldd fails for a static program, and then lists nothing.
  const { stdout } = spawnSync('ldd', [program], { encoding: 'utf8' })
  return (stdout.match(/(?<=\s)\/\S+/g) ?? []).map((path) => normalize(path))
}

function buildImage({ programs = [], folders = [], files = {}, config }: Contents): LayerImage {
  const root = mkdtempSync(join(tmpdir(), 'skein-program-'))
  try {
    const busybox = locate('busybox')
    const libraries = [busybox, ...programs].flatMap((program) => librariesOf(program))
    // Even a program without shared libraries needs the loader if it is position-independent.
    const loaders = globSync('/lib{,64}/ld-linux*')
    const paths = new Set([busybox, ...programs, ...libraries, ...loaders, ...folders])
    outputOf('cp', '--recursive', '--dereference', '--parents', ...paths, root)
    for (const name of ['bin', 'run', 'tmp', 'var'])
      mkdirSync(join(root, name), { recursive: true })
    symlinkSync('/run', join(root, 'var/run'))
    for (const applet of outputOf(busybox, '--list').split('\n')) {
      if (!paths.has(`/bin/${applet}`)) symlinkSync(busybox, join(root, 'bin', applet))
    }
    for (const [path, content] of Object.entries({ ...ACCOUNTS, ...files })) {
      mkdirSync(join(root, dirname(path)), { recursive: true })
      writeFileSync(join(root, path), content, { mode: 0o755 })
    }
    outputOf('chmod', '-R', 'a+rX', root)
    outputOf('chmod', '1777', join(root, 'tmp'))
    const tar = execFileSync('tar', ['-C', root, '-c', '.'], { maxBuffer: Infinity })
    return { tar, config }
  } finally {
    rmSync(root, { recursive: true })
  }
}

const searchPath = (...programs: readonly string[]): string =>
  `PATH=${[...programs.map((program) => dirname(program)), '/usr/bin', '/bin'].join(':')}`

/** Each `version` gives a different image, but they all have the same BusyBox. */
export function busyboxImage(version: string): LayerImage {
  return buildImage({
    files: { '/version': version },
    config: { Env: [searchPath()], Cmd: ['sh'] },
  })
}

/** This is not nginx: BusyBox serves one page on port 80. */
export function webServerImage(): LayerImage {
  return buildImage({
    files: { '/www/index.html': 'Welcome\n' },
    config: {
      Env: [searchPath()],
      Cmd: ['sh', '-c', 'trap "exit 0" TERM; httpd -f -h /www & wait'],
      ExposedPorts: { '80/tcp': {} },
    },
  })
}

export function toolsImage(...names: readonly string[]): LayerImage {
  const programs = names.map((name) => locate(name))
  return buildImage({ programs, config: { Env: [searchPath(...programs)] } })
}

/** The image of a language runtime, such as `bun` or `node`. */
export function runtimeImage(name: string): LayerImage {
  const program = name === 'node' ? process.execPath : locate(name)
  return buildImage({
    programs: [program],
    config: { Env: [searchPath(program), 'DO_NOT_TRACK=1'], Cmd: [name] },
  })
}

/** Has the entrypoint of `examples/debian-images`, and the volume of the official image. */
export function postgresImage(): LayerImage {
  const [server = ''] = globSync('/usr/lib/postgresql/*/bin/postgres')
  const home = dirname(dirname(server))
  const tools = ['initdb', 'pg_isready', 'psql'].map((name) => join(home, 'bin', name))
  const modules = ['dict_snowball', 'plpgsql'].map((name) => join(home, 'lib', `${name}.so`))
  const entrypoint = join(ROOT, 'examples/debian-images/postgres/docker-entrypoint.sh')
  const data = '/var/lib/postgresql/data'
  return buildImage({
    programs: [
      server,
      ...tools,
      ...modules,
      ...['dash', 'install', 'setpriv', 'sync'].map((name) => locate(name)),
    ],
    folders: [home.replace('/lib/', '/share/'), '/usr/share/zoneinfo/UTC'],
    files: { '/entrypoint': readFileSync(entrypoint, 'utf8').replace('/bin/sh', locate('dash')) },
    config: {
      Env: [searchPath(server), `PGDATA=${data}/pgdata`],
      Entrypoint: ['/entrypoint'],
      Cmd: ['postgres'],
      StopSignal: 'SIGINT',
      Volumes: { [data]: {} },
    },
  })
}

/** Traefik gets `flags` before the container's own. If there are any, it ignores its variables. */
export function traefikImage(
  flags: readonly string[] = [],
  files: Contents['files'] = {},
): LayerImage {
  const program = locate('traefik')
  return buildImage({ programs: [program], files, config: { Entrypoint: [program, ...flags] } })
}
