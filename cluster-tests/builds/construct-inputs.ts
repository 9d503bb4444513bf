/** The base images, context and arguments for the Dockerfiles in `testdata/constructs.txt`. */
import { gzipSync } from 'node:zlib'
import { buildTar, dockerArchive, type Member } from '../../src/image/testing/image-fixtures.ts'
import { busyboxLayer } from './fixture.ts'

function directory(path: string, mode = 0o755): Member {
  return { path: `${path}/`, type: 'directory', mode }
}

function link(path: string, linkPath: string): Member {
  return { path, type: 'symlink', linkPath, mode: 0o777 }
}

const SYSTEM = buildTar([
  ...'bin dev etc home proc sys usr usr/lib var var/cache var/cache/apt'
    .split(' ')
    .map((path) => directory(path)),
  ...['awk', 'date', 'env'].map((name) => link(`bin/${name}`, 'busybox')),
  directory('tmp', 0o1777),
  { ...directory('home/app', 0o750), uid: 1000, gid: 1001 },
  link('lib', 'usr/lib'),
  { path: 'usr/lib/libc.so', content: 'library' },
  { path: 'var/cache/apt/kept', content: 'kept' },
  {
    path: 'etc/passwd',
    content: 'root:x:0:0::/root:/bin/sh\napp:x:1000:1001::/home/app:/bin/sh\n',
  },
  { path: 'etc/group', content: 'root:x:0:\napp:x:1001:\nstaff:x:50:app\n' },
])

const SETTINGS = {
  'base:1': { Env: ['PATH=/bin', 'FROM_BASE=yes'], Cmd: ['sh'], Labels: { role: 'base' } },
  'service:1': {
    User: 'app',
    WorkingDir: '/home/app',
    Entrypoint: ['/absent'],
    Volumes: { '/home/app': {} },
    ExposedPorts: { '80/tcp': {} },
    StopSignal: 'SIGINT',
    Healthcheck: { Test: ['CMD', 'true'], StartInterval: 1e9 },
  },
  'triggers:1': {
    OnBuild: ['ARG MODE=fast', 'WORKDIR /app', 'COPY file optional* ./', 'RUN cp file $MODE'],
  },
}

export function baseArchives(): Buffer[] {
  return Object.entries(SETTINGS).map(([name, config]) =>
    dockerArchive([name], [busyboxLayer(), SYSTEM], { config }),
  )
}

const PACKED = buildTar([directory('packed', 0o750), { path: 'packed/a', uid: 12, gid: 13 }])

export const CONTEXT = buildTar([
  ...['file', 'with space', 'package.json', 'package-lock.json'].map((path) => ({
    path,
    content: path,
    uid: 500,
  })),
  { path: '.dockerignore', content: 'ignored' },
  { path: 'ignored' },
  { path: 'script.sh', mode: 0o755, content: '#!/bin/sh\necho "$@" > /ran' },
  { path: 'files.tar.gz', content: gzipSync(PACKED) },
  ...['tree', 'tree/empty', 'rootfs', 'routes', 'rootfs/tmp'].map((path) => directory(path)),
  directory('tree/private', 0o700),
  { path: 'tree/private/key', mode: 0o600 },
  { path: 'tree/.hidden' },
  { path: 'tree/setuid', mode: 0o4755 },
  { path: 'routes/[id].js' },
  { path: 'routes/index.js' },
  link('tree/relative', 'private/key'),
  link('link', 'file'),
  link('tree-link', 'tree'),
])

/** The address at which the test serves the context over HTTP. */
export const SERVER = '127.219.0.9:8080'

export const BUILD_ARGS = [
  `SERVER=http://${SERVER}`,
  `GIVEN=it's "$quoted" \\`,
  'LINES=one\ntwo',
  'no_proxy=example.test',
  'ALL_PROXY=socks5://proxy.test',
].flatMap((assignment) => ['--build-arg', assignment])
