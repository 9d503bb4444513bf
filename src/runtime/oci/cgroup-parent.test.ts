/** Tests where containers' cgroups go. A plain directory stands in for a version 2 tree. */
import { existsSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { temporaryDirectory } from '../../image/testing/image-fixtures.ts'
import { buildTaskScope, inScope } from '../shared/task-scope.ts'
import { testPlan } from '../testing/test-plans.ts'
import { containerCgroup, recordParents, removeParents } from './cgroup-parent.ts'

test('a slice receives the whole scope, and a path only the container', async (t) => {
  await using directory = await temporaryDirectory()
  const base = await testPlan({ dataDirectory: directory.path, rootfs: '' }, {})
  const { id } = base.task
  const scope = `skein-${id}.scope`
  for (const [cgroupParent, plain, withScopes, slice] of [
    [undefined, '/skein', `/skein.slice/${scope}`, 'skein.slice'],
    ['/docker/buildx', '/docker/buildx', '/docker/buildx', 'skein.slice'],
    ['jobs/', '/jobs', '/jobs', 'skein.slice'],
    ['a-b.slice', '/a.slice/a-b.slice', `/a.slice/a-b.slice/${scope}`, 'a-b.slice'],
  ]) {
    const plan = { ...base, local: { cgroupParent } }
    t.is(containerCgroup(plan, false), `${plain}/${id}`)
    t.is(containerCgroup(plan, true), `${withScopes}/${id}`)
    t.true(inScope(buildTaskScope(plan), ['true']).includes(`--slice=${slice}`))
  }
})

test('the last container removes the parents that did not exist before', async (t) => {
  await using directory = await temporaryDirectory()
  const root = join(directory.path, 'cgroup')
  mkdirSync(join(root, 'existing'), { recursive: true })
  writeFileSync(join(root, 'cgroup.controllers'), '')
  const containers = ['a', 'b'].map((id) => join(directory.path, 'containers', id))
  for (const container of containers) {
    mkdirSync(container, { recursive: true })
    recordParents(container, '/existing/new/deeper/id', root)
    mkdirSync(join(root, 'existing/new/deeper'), { recursive: true })
  }
  for (const container of containers) {
    t.true(existsSync(join(root, 'existing/new/deeper')))
    removeParents(container)
  }
  t.false(existsSync(join(root, 'existing/new')))
  t.true(existsSync(join(root, 'existing')))
})
