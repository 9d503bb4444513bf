/** Backs up volumes of one name at two sites to one repository, and restores them. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { skein, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { BACKUP_TIMEOUT_MS, DirectoryRepository } from '../harness/backups.ts'
import { backupLabels, listSnapshots } from '../harness/backups.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

function fileOn({ dataDirectory }: Daemon): string {
  return join(dataDirectory, 'volumes', 'data', 'file')
}

testRequiring('root', 'mounts', 'restic').serial(
  "a site restores another site's snapshot only on request",
  async (t) => {
    await using swarm = new TestSwarm(2, 249)
    await swarm.start()
    const [leeds, york] = [swarm.node(0), swarm.node(1)]
    const ok = (...args: readonly string[]): Promise<string> => skeinOk(leeds, ...args)
    const repository = new DirectoryRepository(swarm.directory)
    await ok('swarm', 'init')
    await Promise.all([swarm.loadImage(), swarm.join(york, 'worker')])
    await ok('node', 'update', '--label-add', 'skein.site=leeds', 'n1')
    await ok('node', 'update', '--label-add', 'skein.site=york', 'n2')
    await ok('secret', 'create', 'repository', repository.file)
    await ok(
      ...['service', 'create', '--name', 'db', ...backupLabels('@yearly')],
      ...['--label', 'skein.replicas-per-site=1', '--mount', 'src=data,dst=/data', IMAGE],
    )
    writeFileSync(fileOn(leeds), 'leeds')
    writeFileSync(fileOn(york), 'york')
    await repository.restic('init')
    const isDone = async (): Promise<boolean> => (await listSnapshots(leeds, 'data')).length === 2
    await until('a snapshot of each site', isDone, BACKUP_TIMEOUT_MS)
    const [, id = ''] = /^(\w+) .* db\.2 +n2 +york\b/m.exec(await ok('volume', 'snapshots')) ?? []
    t.regex(await ok('volume', 'ls', '--all-nodes'), /^data +n1 +live .*\ndata +n2 +live /m)

    await ok('service', 'update', '--detach', '--label-add', 'skein.replicas-per-site=0', 'db')
    const restore = ['volume', 'restore', 'data', '--snapshot']
    t.regex((await skein(leeds, ...restore, id)).stderr, /data of site york, and not of site leeds/)
    for (const node of [leeds, york]) writeFileSync(fileOn(node), 'damaged')
    for (const node of ['n1', 'n2'])
      await until('the volume to be free', () => ok(...restore, 'latest', '--node', node))
    const contents = (): string[] => [leeds, york].map((node) => readFileSync(fileOn(node), 'utf8'))
    t.deepEqual(contents(), ['leeds', 'york'])
    await ok(...restore, 'latest', '--node', 'n2', '--from-site', 'leeds')
    t.deepEqual(contents(), ['leeds', 'leeds'])
  },
)
