/** Tests `skein.locality` in the balancers' derivation and in DNS, as the store changes. */
import test from 'ava'
import { defined } from '../base/assert.ts'
import type { Task } from '../store/tables/tasks.ts'
import { taskSpec } from '../store/testing/fixtures.ts'
import { FALLBACK_DRAIN_MS } from './servers/fallback-drains.ts'
import type { LinkState } from './servers/usable-links.ts'
import { ended, running } from './testing/service-fixture.ts'
import { ADDRESSES, Shops } from './testing/shops.ts'

const UNHEALTHY = { ...running(), health: 'unhealthy' } as const

test('site uses only the replicas at this site, whatever happens to them', async (t) => {
  const shops = new Shops('site')
  t.is(await shops.serving(), 'near')
  shops.setLink('near', 'none')
  t.is(await shops.serving(), 'near', 'an unreachable replica is the last resort')
  shops.update('near', { status: UNHEALTHY })
  t.is(await shops.serving(), '')
  t.is(await shops.backends('db/back'), '(near)')
  shops.update('near', { status: ended() })
  t.is(await shops.backends('db/back'), '')
  t.is(await shops.resolve('db'), '10.96.0.2')
})

test('changes to the labels of the service and of nodes apply to running tasks', async (t) => {
  const shops = new Shops(undefined)
  t.is(await shops.serving(), 'far near plain')
  shops.setLocality('site')
  t.is(await shops.backends('db/back'), 'near', 'other sites do not drain')
  shops.setSite('far', 'north')
  t.is(await shops.serving(), 'far near')
  shops.setSite('here', undefined)
  t.is(await shops.serving(), 'plain', 'nodes without the label form a site')
  shops.setLocality(undefined)
  t.is(await shops.serving(), 'far near plain')
})

test('a task that is bound to a site does not serve the new site of its node', async (t) => {
  const shops = new Shops('site')
  shops.update('far', { site: 'south' })
  shops.setSite('far', 'north')
  t.is(await shops.serving(), 'near')
})

test('a node that has moved reaches no replica until the tasks of its former site end', async (t) => {
  const shops = new Shops('site')
  shops.task('till', { site: 'north', status: running() })
  t.is(await shops.serving(), 'near')
  shops.setSite('here', 'south')
  t.is(await shops.serving(), '')
  shops.update('till', { status: ended() })
  t.is(await shops.serving(), 'far')
})

test('with site, no name leads to another site, and none is forwarded upstream', async (t) => {
  const shops = new Shops('site', { isRoundRobin: true })
  const shared = ['db', 'sql', 'DB.back', 'tasks.db', 'peers.sql', 'host-near', 'db.1.near']
  for (const name of shared) t.is(await shops.resolve(name), 'near', name)
  for (const name of ['host-far', 'host-far.corp.example', 'db.1.far', 'far'])
    t.is(await shops.resolve(name), '', name)
  t.is(await shops.resolve('db.corp.example'), undefined)
  shops.update('near', { status: ended() })
  for (const name of ['db', 'sql.back', 'tasks.db', 'peers.db']) {
    t.is(await shops.resolve(name), '', name)
    t.is(await shops.resolve(`${name}.corp.example`), '', name)
  }
  t.is(await shops.resolve('db.shop.example'), undefined)
  const ContainerSpec = { Image: 'till:1', DNSConfig: { Search: ['shop.example'] } }
  shops.task('till', { spec: taskSpec({ ContainerSpec }) })
  t.is(await shops.resolve('db.shop.example'), '', 'a new task has its own search domain')
})

test('prefer-site falls back whenever the replica at this site cannot serve', async (t) => {
  const faults: readonly (LinkState | Partial<Task>)[] = [
    'none',
    'silent',
    { status: UNHEALTHY },
    { status: ended() },
    { desiredState: 'shutdown' },
  ]
  for (const fault of faults) {
    const shops = new Shops('prefer-site')
    t.is(await shops.serving(), 'near')
    if (typeof fault === 'string') shops.setLink('near', fault)
    else shops.update('near', fault)
    t.is(await shops.serving(), 'far plain', JSON.stringify(fault))
  }
})

test('prefer-site stays at the site if no node is reachable, and hides no task', async (t) => {
  const shops = new Shops('prefer-site')
  for (const id of Object.keys(ADDRESSES)) shops.setLink(id, 'none')
  t.is(await shops.serving(), 'near')
  t.is(await shops.resolve('peers.db'), 'far near plain')
  t.is(await shops.resolve('host-far'), 'far')
})

test('when the local replica returns, other sites drain for a limited time', async (t) => {
  const shops = new Shops('prefer-site')
  t.is(await shops.backends('db/back'), 'near')
  for (let round = 0; round < 2; round += 1) {
    shops.setLink('near', 'none')
    t.is(await shops.backends('db/back'), 'far (near) plain')
    shops.setLink('near', 'direct')
    t.is(await shops.backends('db/udp/9000'), 'near')
    await shops.clock.advance(FALLBACK_DRAIN_MS - 1)
    shops.setLocality('prefer-site')
    t.is(await shops.backends('db/tcp/9000'), '(far) near (plain)')
    await shops.clock.advance(1)
    t.is(await shops.backends('db/back'), 'near')
  }
})

test('a local replica without a route does not block the fallback of a virtual IP', async (t) => {
  const shops = new Shops('prefer-site')
  const { meta, ...node } = defined(shops.store.get('nodes', 'near'), 'near')
  const description = { ...node.description, balancer: { name: 'userspace', reason: '' } } as const
  const object = { ...node, description }
  shops.write({ type: 'update', table: 'nodes', object, version: meta.version })
  t.is(await shops.backends('db/tcp/9000'), 'near')
  t.regex(await shops.backends('db/back'), /^far /)
})
