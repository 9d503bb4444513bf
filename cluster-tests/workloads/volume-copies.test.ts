/** Tests `skein volume copy` between real daemons, with a container that keeps writing. */
import { randomBytes } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

/** Writes each number to `a` and then to `z`, so at any moment `a` is at most one line ahead. */
const WRITER =
  'i=0; while :; do i=$((i+1)); echo $i >>/data/a; echo $i >>/data/z; usleep 1000; done'

function pathOf(daemon: Daemon, file: string): string {
  return join(daemon.dataDirectory, 'volumes', file)
}

function lineCount(daemon: Daemon, file: string): number {
  return readFileSync(pathOf(daemon, file), { encoding: 'utf8', flag: 'a+' }).split('\n').length - 1
}

testRequiring('root', 'mounts')('a volume in use is copied as it was at one moment', async (t) => {
  await using swarm = new TestSwarm(2, 196)
  const [n1, n2] = [swarm.node(0), swarm.node(1)]
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  await skeinOk(n1, 'volume', 'create', '--label', 'tier=db', 'db')
  const middle = randomBytes(2_000_000)
  writeFileSync(pathOf(n1, 'db/middle'), middle)
  const service = ['service', 'create', '--name', 'db', '--detach', '--mount', 'src=db,dst=/data']
  await skeinOk(n1, ...service, '--constraint', 'node.hostname==n1', IMAGE, 'sh', '-c', WRITER)
  await swarm.untilRunning(n1, 1)

  const copy = ['volume', 'copy', 'db', '--from', 'n1', '--to', 'n2']
  t.regex(
    await skeinOk(n1, ...copy),
    /^Copied db from n1 to n2: size 2.*, sent 2.*paused for \d+ ms/m,
  )
  const copied = lineCount(n2, 'db/a')
  t.true([0, 1].includes(copied - lineCount(n2, 'db/z')))
  t.true(readFileSync(pathOf(n2, 'db/middle')).equals(middle))
  await until('the container to write again', () => Promise.resolve(lineCount(n1, 'db/a') > copied))

  t.regex(await skeinOk(n2, 'volume', 'prune', '--all', '--force'), /^Total reclaimed space: 0B/)
  t.regex(await skeinOk(n2, 'volume', 'ls'), /local +db +copy, made /)
  t.regex(await skeinOk(n2, 'volume', 'inspect', 'db'), /"tier": "db"[^]*"CopyOfNode": "\w{25}"/)
  t.regex(await skeinOk(n1, ...copy), /sent [\d.]+k?B,/)

  writeFileSync(pathOf(n2, 'db/own'), 'only on n2')
  const [refused, back, onWorker] = await Promise.all([
    skein(n1, ...copy),
    skein(n1, 'volume', 'copy', 'db', '--from', 'n2', '--to', 'n1', '--overwrite'),
    skein(n2, ...copy),
  ])
  t.regex(
    refused.stderr,
    /node n2: volume db exists, and is not an unchanged copy: it has diverged .*; use --overwrite/,
  )
  t.regex(back.stderr, /node n1: volume db is in use/)
  t.regex(onWorker.stderr, /not a swarm manager/)
  const kept = /as (db-kept-\S+)/.exec(await skeinOk(n1, ...copy, '--keep'))?.[1]
  t.is(readFileSync(pathOf(n2, `${kept}/own`), 'utf8'), 'only on n2')
})
