import test from 'ava'
import { parseMountTable } from '../../host/mount-table.ts'
import { storageAt } from './backup-run.ts'
import { failureText, plainErrors } from './restic.ts'
import { chooseSnapshot, expiredSnapshots, parseSnapshots } from './snapshots.ts'
import { tagsOf, withLostBranches } from './snapshots.ts'
import type { Snapshot, SnapshotContent } from './snapshots.ts'

/** `volumes` maps names to IDs. */
function content(volumes: Record<string, string>, owner = 'db.1'): SnapshotContent {
  const [service = '', replica = ''] = owner.split('.')
  const saved = Object.entries(volumes).map(([name, id]) => ({ name, id, sizeBytes: 1_000 }))
  return { service, replica, volumes: saved }
}

function on(...branches: string[]): SnapshotContent {
  const { volumes, ...owner } = content({ db: 'same' })
  return { ...owner, volumes: volumes.map((volume) => ({ ...volume, branches })) }
}

/** The snapshots get the IDs `a0`, `a1` and so on, changing hosts, and times that run backwards. */
function repository(...contents: readonly SnapshotContent[]): Snapshot[] {
  const listed = contents.map((saved, index) => {
    const time = new Date(1e12 - index * 1e6).toISOString()
    return { id: `a${index}`, time, hostname: `n${index}`, tags: tagsOf(saved, index + 1) }
  })
  const foreign = { id: 'ff', time: '2030-01-01T00:00:00Z' }
  return parseSnapshots(JSON.stringify([foreign, ...listed.toReversed()]))
}

/** Each letter of `hosts` is the host of one snapshot. */
function madeOn(hosts: string, snapshots: readonly Snapshot[]): Snapshot[] {
  return snapshots.map((snapshot, index) => ({ ...snapshot, hostname: hosts.charAt(index) }))
}

test('retention counts by volume ID and sequence, whatever the hosts and clocks', (t) => {
  const [lost, fresh] = [content({ db: 'lost' }), content({ db: 'fresh' })]
  const other = content({ db: 'fresh' }, 'report.1')
  const snapshots = repository(lost, lost, lost, other, fresh, fresh, fresh)
  const expired = (keep: number) => expiredSnapshots(snapshots, fresh, keep).map(({ id }) => id)
  t.deepEqual([expired(4), expired(2), expired(1)], [[], ['a5', 'a4'], ['a6', 'a5', 'a4']])
})

test('a saved kept volume is chosen by its ID under either name, but never as the latest', (t) => {
  const name = 'db-kept-20270101-120000'
  const kept = { ...content({ [name]: 'same' }), isKept: true }
  const snapshots = repository(content({ db: 'same' }), kept)
  t.is(chooseSnapshot(snapshots, 'db', 'latest').Snapshot.ID, 'a0')
  t.throws(() => chooseSnapshot(snapshots, name, 'latest'), {
    code: 'NOT_FOUND',
    message: /with --snapshot a1$/,
  })
  for (const volume of ['db', name])
    t.like(chooseSnapshot(snapshots, volume, 'a1').Snapshot, { Volume: name, Kept: true })
  t.false(
    tagsOf(kept, 1).some((tag) => tag.startsWith('skein=')),
    'release 0.4.0 ignores it',
  )
})

test("a saved kept volume pushes out neither backups nor another swarm's kept volumes", (t) => {
  const kept = (id: string) => ({ ...content({ 'db-kept-20270101-120000': id }), isKept: true })
  const snapshots = repository(kept('other'), content({ db: 'own' }), kept('own'), kept('own'))
  const expired = expiredSnapshots(snapshots, kept('own'), 2).map(({ id }) => id)
  t.deepEqual(expired, ['a2'])
})

test('a snapshot stays while any of its volumes needs it', (t) => {
  const [both, next] = [content({ db: 'lost', log: 'log' }), content({ db: 'fresh', log: 'log' })]
  const expired = expiredSnapshots(repository(both, both, next), next, 1).map(({ id }) => id)
  t.deepEqual(expired, ['a2', 'a0'])
})

test('latest is the last backup, and mentions an earlier volume of that name', (t) => {
  const snapshots = repository(
    content({ db: 'lost' }),
    content({ db: 'fresh' }),
    content({ x: 'x' }),
  )
  const { Snapshot, Warnings } = chooseSnapshot(snapshots, 'db', 'latest')
  t.is(Snapshot.ID, 'a1')
  t.regex(Warnings.join(), /earlier volume.* a0 \(1kB\)/)
  t.like(chooseSnapshot(snapshots, 'db', 'a0'), { Snapshot: { VolumeID: 'lost' } })
  t.throws(() => chooseSnapshot(snapshots, 'db', 'a2'), { code: 'NOT_FOUND' })
  t.throws(() => chooseSnapshot(snapshots, 'db', ''), { code: 'NOT_FOUND' })
  t.throws(() => chooseSnapshot(snapshots, 'db', 'a'), { message: /several snapshots/ })
})

test("a site's snapshots are neither expired nor restored by another site", (t) => {
  const early = content({ db: 'one' })
  const [leeds, york] = [
    { ...early, site: 'Leeds, A&B' },
    { ...content({ db: 'two' }, 'db.2'), site: 'york' },
  ]
  const snapshots = repository(early, leeds, york, york)
  const choose = (reference: string, site?: string) => () =>
    chooseSnapshot(snapshots, 'db', reference, site).Snapshot.ID
  t.deepEqual(
    expiredSnapshots(snapshots, york, 1).map(({ id }) => id),
    ['a3', 'a2'],
  )
  t.deepEqual([choose('latest', leeds.site)(), choose('latest', 'york')()], ['a1', 'a3'])
  t.throws(choose('latest', 'hull'), { message: /no snapshot of volume db from site hull/ })
  for (const id of ['a0', 'a1'])
    t.throws(choose(id, 'york'), { message: /not of site york.* --from-site 'Leeds, A&B'$/ })
  t.is(choose('a1')(), 'a1', 'a node without a site can restore any snapshot')
  t.throws(choose('latest'), { message: /several replicas/ })
})

test('latest is refused if replicas have different volumes of one name', (t) => {
  const snapshots = repository(content({ db: 'one' }), content({ db: 'two' }, 'db.2'))
  t.throws(() => chooseSnapshot(snapshots, 'db', 'latest'), {
    message: /a0 for db.1 or a1 for db.2/,
  })
  const shared = repository(content({ db: 'one' }), content({ db: 'one' }, 'report.1'))
  t.is(chooseSnapshot(shared, 'db', 'latest').Snapshot.ID, 'a1')
})

test('the mount point of a missing disk counts as system storage', (t) => {
  const table = parseMountTable(
    [
      '1 0 8:1 / / rw - ext4 /dev/sda1 rw',
      '2 1 8:2 / /var rw - ext4 /dev/sda2 rw',
      '3 1 0:5 / /run rw - tmpfs tmpfs rw',
      '4 1 8:17 / /mnt/usb rw - ext4 /dev/sdb1 rw',
      '5 1 0:50 / /mnt/nas rw - nfs4 nas:/export rw',
      '6 1 0:51 / /mnt/auto rw - autofs systemd-1 rw',
    ].join('\n'),
  )
  const at = (path: string) => storageAt(table, { path, dataDirectory: '/var/lib/skein' })
  for (const path of ['/mnt/usb2/r', '/var/backups', '/run/media/usb', '/mnt/auto/r'])
    t.is(at(path), 'system', path)
  t.deepEqual([at('/mnt/usb/r'), at('/mnt/nas')], ['disk', 'share'])
})

test("restic's errors lose the repository's settings", (t) => {
  const variables = { RESTIC_REPOSITORY: 's3:https://s3.test/bucket', RESTIC_PASSWORD: 'hunter2' }
  const errors =
    'Fatal: Get "https://s3.test/bucket/config": refused hunter2\n' +
    'Is there a repository at the following location?\ns3:https://s3.test/bucket\n'
  t.is(
    failureText(errors, { variables, location: { type: 's3', certificates: '' } }),
    'restic failed: Get "https://<HOST>/<PATH>/config": refused <RESTIC_PASSWORD>',
  )
})

test("restic's errors lose the names of a volume's files", (t) => {
  const path = 'db/private'
  for (const error of [{ Op: 'open', Path: path, Err: 5 }, { message: `open ${path}: failed` }]) {
    const line = JSON.stringify({ message_type: 'error', error, during: 'archival', item: path })
    t.is(
      plainErrors(`${line}\n{"message":"Fatal: no space"}`),
      'cannot save a file of the temporary copy; check the disk\nFatal: no space',
    )
  }
})

test('a node that is cut off neither pushes out nor hides the snapshots after a failover', (t) => {
  const [old, next] = [on('a'), on('a', 'b')]
  const snapshots = repository(old, next, old, next, old)
  const expired = (saved: SnapshotContent) =>
    expiredSnapshots(snapshots, saved, 2).map(({ id }) => id)
  t.deepEqual(expired(old), ['a2', 'a0'])
  t.deepEqual(expired(next), ['a1', 'a0'])
  t.throws(() => chooseSnapshot(snapshots, 'db', 'latest'), {
    message: /a3 from n3 or a4 from n4$/,
  })
  t.is(chooseSnapshot(snapshots.slice(0, -1), 'db', 'latest').Snapshot.ID, 'a3')
})

test('a takeover that may still be undone leaves the primary its count of snapshots', (t) => {
  const next = on('a', 'b')
  const snapshots = madeOn('aab', repository(on('a'), on('a'), next))
  const expired = (isProvisional: boolean) =>
    expiredSnapshots(snapshots, next, 1, { isProvisional }).map(({ id }) => id)
  t.deepEqual(expired(true), ['a2', 'a0'])
  t.deepEqual(expired(false), ['a2', 'a1', 'a0'])
})

test('snapshots expire even if every backup follows a takeover that may be undone', (t) => {
  const branches = ['a', 'b', 'c', 'd', 'e']
  const snapshots = repository(...[1, 2, 3, 4].map((count) => on(...branches.slice(0, count))))
  const options = { isProvisional: true }
  const expired = expiredSnapshots(madeOn('abab', snapshots), on(...branches), 1, options)
  t.is(expired.map(({ id }) => id).join(), 'a1,a0')
})

test("a restore after a takeover does not push out the old primary's last snapshot", (t) => {
  const snapshots = madeOn('abb', repository(on('a'), on('a', 'b'), on('a', 'b')))
  const expired = expiredSnapshots(snapshots, on('a', 'b', 'c'), 1, { isProvisional: true })
  t.is(expired.map(({ id }) => id).join(), 'a1')
})

test("restic's error names the clock if it makes the S3 server unusable", (t) => {
  const settings = { variables: {}, location: { type: 's3', certificates: '' } } as const
  const invalid =
    'x509: certificate has expired or is not yet valid: current time 2026-01-01T00:00:00Z'
  for (const errors of [
    `${invalid} is before 2026-06-01T00:00:00Z`,
    `${invalid} is after 2025-06-01T00:00:00Z`,
    "The difference between the request time and the server's time is too large.",
    'The difference between the request time and the current time is too large.',
  ])
    t.regex(failureText(errors, settings), /this node's clock/)
})

test('a primary that has won against a takeover has the latest snapshot again', (t) => {
  const history = [on('a'), on('a', 'b')]
  const backUp = (isUndisputed: boolean): void => {
    const { volumes, ...owner } = on('a')
    const earlier = repository(...history)
    const saved = volumes.map((volume) => withLostBranches(volume, earlier, { isUndisputed }))
    history.push({ ...owner, volumes: saved })
  }
  const latest = () => chooseSnapshot(repository(...history), 'db', 'latest').Snapshot.ID
  backUp(false)
  t.throws(latest, { message: /failed over/ })
  backUp(true)
  t.is(latest(), 'a3')
  backUp(false)
  t.is(latest(), 'a4', 'the standby need not stay in contact')
  const expired = expiredSnapshots(repository(...history.slice(0, 4)), on('b', 'a'), 2)
  t.is(expired.map(({ id }) => id).join(), 'a2,a1,a0')
  history.push(on('a', 'c'))
  backUp(false)
  t.throws(latest, { message: /a5 from n5 or a6 from n6$/ }, 'the next takeover is open again')
})
