import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import * as RULE_TABLES from '../../src/control/slot/rules.ts'
import { ROOT } from './reference-pages.ts'
import { SLOT_PAGE, buildSlotPage } from './slot-page.ts'

const page = readFileSync(join(ROOT, SLOT_PAGE), 'utf8')

test('the planner does what its reference page says', async (t) => {
  t.is(await buildSlotPage(ROOT), page, 'if the change is intended, run "npm run docs"')
})

test('the page describes every rule', (t) => {
  const names = [...page.slice(page.indexOf('## Rules')).matchAll(/^\| `([a-z-]+)` \| \w/gm)]
  const rules = Object.values(RULE_TABLES).flatMap((table) => Object.keys(table))
  t.deepEqual(names.map(([, name = '']) => name).toSorted(), rules.toSorted())
})
