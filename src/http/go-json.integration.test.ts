/** Checks that bodies from Docker clients are read by the rules of Go's `encoding/json`. */
import { globSync } from 'node:fs'
import test from 'ava'
import * as fc from 'fast-check'
import * as z from 'zod'
import { at } from '../base/assert.ts'
import { SwarmError } from '../base/errors.ts'
import { decode } from './decode.ts'
import { parseJson, readAsGo } from './go-json.ts'
import { decodeNetworkSpec } from '../api/networks/network-schema.ts'
import { decodeServiceSpec } from '../api/services/service-schema.ts'

/** A value as the schema spells it, and the same value with its field names in arbitrary case. */
interface Spelling {
  readonly plain: unknown
  readonly written: unknown
}

test('field names are case-insensitive in every schema, and map keys are preserved', async (t) => {
  const files = globSync(['*/*-schema.ts', 'containers/schemas/*.ts'], {
    cwd: new URL('../api', import.meta.url),
    exclude: ['**/*.test.ts'],
  })
  const modules = await Promise.all(
    files.map(async (file) => (await import(`../api/${file}`)) as Record<string, unknown>),
  )
  const schemas = modules
    .flatMap(Object.values)
    .filter((exported) => exported instanceof z.ZodObject)
  t.true(schemas.length >= 8)
  for (const schema of schemas) {
    await fc.assert(
      fc.property(spellings(schema), ({ plain, written }) => {
        t.deepEqual(readAsGo(schema, written), plain)
        t.deepEqual(decodeOrRefuse(schema, written), decodeOrRefuse(schema, plain))
      }),
      { numRuns: 50 },
    )
  }
})

/**
 * Returns the decoded value, or the error's message if the generated fields contradict each other.
 */
function decodeOrRefuse(schema: z.ZodType, body: unknown): unknown {
  try {
    return decode(schema, body)
  } catch (error) {
    if (error instanceof SwarmError) return error.message
    throw error
  }
}

function spellings(schema: z.core.$ZodType): fc.Arbitrary<Spelling> {
  const {
    _zod: { def },
  } = schema as z.core.$ZodTypes
  if ('innerType' in def) return spellings(def.innerType)
  if (def.type === 'pipe') return spellings(def.out)
  if (def.type === 'enum') return leaf(fc.constantFrom(...choices(def.entries)))
  if (def.type === 'array')
    return fc.array(spellings(def.element), { maxLength: 2 }).map(listSpelling)
  if (def.type === 'record') return mapSpellings(spellings(def.valueType))
  if (def.type === 'object') return objectSpellings(def.shape)
  if (def.type === 'union') return spellings(at(def.options, 0))
  if (def.type === 'boolean') return leaf(fc.boolean())
  return def.type === 'number' ? leaf(fc.constantFrom(0, 1)) : leaf(fc.string())
}

function objectSpellings(shape: Readonly<Record<string, z.core.$ZodType>>): fc.Arbitrary<Spelling> {
  const all = Object.entries(shape).map(([name, field]) =>
    fc.tuple(fc.constant(name), inAnyCase(name), spellings(field)),
  )
  return fc.tuple(...all).map((entries) => ({
    plain: Object.fromEntries(entries.map(([name, , { plain }]) => [name, plain])),
    written: Object.fromEntries(entries.map(([, name, { written }]) => [name, written])),
  }))
}

function mapSpellings(values: fc.Arbitrary<Spelling>): fc.Arbitrary<Spelling> {
  return fc.dictionary(anyName, values, { maxKeys: 3 }).map((all) => ({
    plain: Object.fromEntries(Object.entries(all).map(([key, { plain }]) => [key, plain])),
    written: Object.fromEntries(Object.entries(all).map(([key, { written }]) => [key, written])),
  }))
}

function inAnyCase(name: string): fc.Arbitrary<string> {
  const letters = name
    .split('')
    .map((letter) => fc.constantFrom(letter, letter.toUpperCase(), letter.toLowerCase()))
  return fc.tuple(...letters).map((chosen) => chosen.join(''))
}

/** Map keys that look like request fields. */
const anyName = fc.constantFrom('Name', 'name', 'MODE', 'labels', 'Options', 'image', 'com.X')

function choices(entries: Readonly<Record<string, string | number>>): (string | number)[] {
  return Object.values(entries).filter((word) => word !== '')
}

function leaf(values: fc.Arbitrary<unknown>): fc.Arbitrary<Spelling> {
  return values.map(unchangedSpelling)
}

function unchangedSpelling(value: unknown): Spelling {
  return { plain: value, written: value }
}

function listSpelling(items: readonly Spelling[]): Spelling {
  return { plain: items.map(({ plain }) => plain), written: items.map(({ written }) => written) }
}

test('case folding follows Unicode’s simple folding, including the long s and the Kelvin sign', (t) => {
  const letters = 'abcdefghijklmnopqrstuvwxyz'.split('')
  const schema = z.looseObject(Object.fromEntries(letters.map((letter) => [letter, z.number()])))
  const matches = new Map<string, string>()
  for (let code = 0; code < 0x1_00_00; code++) {
    const character = String.fromCharCode(code)
    const [name = ''] = Object.keys(readAsGo(schema, { [character]: 1 }) as object)
    if (/^[a-z]$/iu.test(character)) matches.set(character, name)
    else if (name !== '') t.fail(`${code.toString(16)} must not match ${name}`)
  }
  t.is(matches.size, 54)
  t.is(matches.get('\u017F'), 's')
  t.is(matches.get('\u212A'), 'k')
  t.is(matches.get('Q'), 'q')
})

test('when a field is spelled in two ways, the later value wins and objects are merged', (t) => {
  const spec = decodeServiceSpec(
    JSON.parse(`{
      "Name": "a", "name": "b", "NAME": null,
      "Labels": {"x": "1", "y": "1"}, "labels": {"y": "2", "Y": "3"},
      "Mode": {"Replicated": {"Replicas": 3}}, "mode": {"replicated": {"replicas": 5}},
      "TaskTemplate": {"ContainerSpec": {"Image": "web:1", "Env": ["A=1"]}, "Placement": {}},
      "taskTemplate": {"containerSpec": {"env": ["B=2"]}, "placement": null}
    }`),
  )
  t.deepEqual(spec, {
    Name: 'b',
    Labels: { x: '1', y: '2', Y: '3' },
    TaskTemplate: { ContainerSpec: { Image: 'web:1', Env: ['B=2'] } },
    Mode: { Replicated: { Replicas: 5 } },
  })
})

test('a null field or empty enum value is unset, and a null element is a zero value', (t) => {
  const template = {
    ContainerSpec: { Image: 'web:1', Args: null, Env: ['A=1', null], Labels: { a: null } },
    RestartPolicy: { Condition: '', Delay: null },
    Resources: null,
  }
  t.deepEqual(decodeServiceSpec({ Name: null, Labels: { Mode: '' }, TaskTemplate: template }), {
    Name: '',
    Labels: { Mode: '' },
    TaskTemplate: {
      ContainerSpec: { Image: 'web:1', Env: ['A=1', ''], Labels: { a: '' } },
      RestartPolicy: {},
    },
    Mode: { Replicated: { Replicas: 1 } },
  })
  t.deepEqual(readAsGo(z.looseObject({ Name: z.string() }), null), {})
})

test('fields unknown to Docker are dropped at every level', (t) => {
  const deep = JSON.parse(`${'['.repeat(50_000)}${']'.repeat(50_000)}`) as unknown
  t.deepEqual(decodeNetworkSpec({ name: 'n', version: 7, deep }), { Name: 'n' })
  const TaskTemplate = { ContainerSpec: { Image: 'a', version: 7, Labels: { version: '7' } } }
  t.deepEqual(decodeServiceSpec({ Name: 's', version: 7, TaskTemplate }).TaskTemplate, {
    ContainerSpec: { Image: 'a', Labels: { version: '7' } },
  })
})

test('ForceUpdate keeps all its digits, and rejects values that are not counters', (t) => {
  const read = (value: string): unknown => {
    const body = parseJson(`{"TaskTemplate": {"ForceUpdate": ${value}}}`)
    return decodeServiceSpec(body).TaskTemplate.ForceUpdate
  }
  t.deepEqual(['0', '17', '17345678901234567'].map(read), [0, 17, '17345678901234567'])
  for (const invalid of ['"1x"', '-1', '1.5', '123456789012345678901']) {
    t.throws(() => read(invalid), { code: 'INVALID_ARGUMENT' }, invalid)
  }
})

test('some enum values are case-insensitive, as in Docker, and are stored in lower case', (t) => {
  const port = { TargetPort: 80, Protocol: 'TCP', PublishMode: 'Host' }
  const mount = { Type: 'Bind', Source: '/a', Target: '/a' }
  const TaskTemplate = { ContainerSpec: { Image: 'a', Mounts: [mount] } }
  const spec = decodeServiceSpec({ EndpointSpec: { Ports: [port] }, TaskTemplate })
  t.like(spec.EndpointSpec?.Ports?.[0], { Protocol: 'tcp', PublishMode: 'host' })
  t.is(spec.TaskTemplate.ContainerSpec.Mounts?.[0]?.Type, 'bind')
  const invalid = [
    { TaskTemplate: { RestartPolicy: { Condition: 'Any' } } },
    { EndpointSpec: { Mode: 'VIP' } },
    { EndpointSpec: { Ports: [{ Protocol: 'icmp' }] } },
  ]
  for (const body of invalid) t.throws(() => decodeServiceSpec(body), { code: 'INVALID_ARGUMENT' })
})
