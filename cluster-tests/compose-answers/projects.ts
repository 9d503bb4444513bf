/** Generates the files of a Compose project from a seed. */
import { seededDice, type Dice } from './dice.ts'
import { serviceKeys, variableFile } from './values.ts'
import { Raw, yamlText } from './yaml-text.ts'

export interface Project {
  readonly seed: number
  /** The paths are relative to the project's directory. */
  readonly files: Readonly<Record<string, string>>
  readonly environment: Readonly<Record<string, string>>
}

const ODD_NAMES = `my.app¦_a¦a_¦-a¦a--b¦1st¦x-ray¦${'long-'.repeat(14)}name`
const FAVOURITE_KEYS = ['environment', 'environment', 'env_file', 'command']

export function generateProject(seed: number): Project {
  const dice = seededDice(seed)
  const { chance, some, word } = dice
  const files: Record<string, string> = {}
  const write = (path: string, ...documents: object[]): void => {
    files[path] = yamlText(dice, documents)
  }
  const names = [...new Set(some(3, () => word('web¦db¦Cache¦my_app¦api-2', ODD_NAMES)))]
  // A few keys for each project make its files collide more often.
  const keys = some(8, () => dice.pick([...Object.keys(serviceKeys(dice, [])), ...FAVOURITE_KEYS]))
  const plan = { keys, bases: [] as unknown[] }
  const main: Record<string, unknown> = {}
  if (chance(15)) main['name'] = word('store¦${MISSING:-a}_b', 'My.Shop¦${ONE}¦')
  if (chance(10)) main['version'] = new Raw(word('"3.8"', '3¦2.4'))
  if (chance(20)) {
    const long = {
      path: dice.pick(['sub/part.yaml', ['sub/part.yaml', 'more.yaml']]),
      ...dice.pick([
        {},
        { env_file: 'one.env' },
        { env_file: ['one.env', 'sub/two.env'] },
        { project_directory: '.' },
      ]),
    }
    main['include'] = [chance(60) ? 'sub/part.yaml' : long]
    write('sub/part.yaml', { services: services(dice, ['part'], plan), ...declarations(dice) })
    write('more.yaml', { services: services(dice, ['part'], { ...plan, isOverride: true }) })
    plan.bases.push('part')
    if (chance(15)) names.push('part')
  }
  if (chance(30)) {
    const path = word('common.yaml¦sub/common.yaml')
    write(path, { services: services(dice, ['root', 'base'], { keys, bases: [] }) })
    plan.bases.push({ file: path, service: 'base' })
  }
  const anchors = chance(30) ? [word('common', 'a.b¦a-b_1'), 'more'] : []
  for (const anchor of anchors)
    main[`x-${anchor}`] = new Raw(`&${anchor}`, settings(dice, keys, []))
  const override = (): object => ({
    services: services(dice, names, { ...plan, isOverride: true }),
  })
  Object.assign(main, { services: services(dice, names, { ...plan, anchors }) }, declarations(dice))
  write(word('compose.yaml', 'docker-compose.yml'), main, ...(chance(10) ? [override()] : []))
  if (chance(40)) write('compose.override.yaml', override())
  else if (chance(10))
    files['compose.override.yaml'] = word('# Nothing yet.\n¦¦{}', 'services:\n¦---\n')
  Object.assign(
    files,
    variableFiles(dice, keys.some((key) => key.endsWith('_file')) || 'include' in main),
  )
  const environment = { SHELL_SET: word('shell¦a $ONE {b}'), EMPTY: '' }
  const profiles = chance(50) && {
    COMPOSE_PROFILES: word('debug¦tools¦debug,tools¦*', 'a, debug¦'),
  }
  return { seed, files, environment: { ...environment, ...profiles } }
}

function variableFiles(dice: Dice, hasOthers: boolean): Record<string, string> {
  const paths = ['.env', 'sub/.env'].filter(() => dice.chance(70))
  if (hasOthers) paths.push('one.env', 'two.env', 'sub/one.env', 'sub/two.env')
  const setting = (): string =>
    dice.chance(10) ? dice.word('COMPOSE_PROFILES=debug\n¦COMPOSE_PROJECT_NAME=mall\n') : ''
  return Object.fromEntries(paths.map((path) => [path, setting() + variableFile(dice)]))
}

interface Plan {
  readonly keys: readonly string[]
  /** The values that `extends` may have, apart from the services of the same file. */
  readonly bases: readonly unknown[]
  readonly anchors?: readonly string[]
  readonly isOverride?: boolean
}

function services(dice: Dice, names: readonly string[], plan: Plan): object {
  const { chance, pick, word } = dice
  const { keys, anchors = [], isOverride = false } = plan
  const entries = names.map((name, index) => {
    const earlier = names.slice(0, index)
    const bases = [...plan.bases, ...earlier]
    const base = chance(isOverride ? 5 : 45)
      ? pick(bases.filter((other) => other !== name))
      : undefined
    const own = settings(dice, keys, earlier, isOverride || base !== undefined)
    const aliases = anchors.map((anchor) => new Raw(`*${anchor}`))
    const service = {
      ...(anchors.length > 0 && chance(70) && { '<<': pick([...aliases, aliases]) }),
      ...(base === undefined ? (!isOverride || chance(5)) && { image: 'app' } : { extends: base }),
      ...own,
    }
    if (!isOverride || chance(94)) return [name, service]
    return [name, pick([null, new Raw(word('!reset¦!override'), { image: 'new', ...own })])]
  })
  return Object.fromEntries(entries)
}

function settings(
  dice: Dice,
  keys: readonly string[],
  others: readonly string[],
  hasTags = false,
): object {
  const { chance, pick } = dice
  const generators = serviceKeys(dice, others)
  const tagged = (value: unknown): unknown => {
    if (!hasTags || (value instanceof Raw && value.text.startsWith('!'))) return value
    if (chance(8)) return new Raw('!reset', pick([null, [], value]))
    if (chance(10)) return new Raw('!override', value)
    if (chance(1)) return null
    if (typeof value !== 'object' || value === null || value instanceof Raw || chance(70))
      return value
    if (Array.isArray(value)) return chance(10) ? value.map(tagged) : value
    return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, tagged(item)]))
  }
  return Object.fromEntries(
    keys.filter(() => chance(60)).map((key) => [key, tagged(generators[key]?.())]),
  )
}

function declarations({ pick }: Dice): object {
  return {
    networks: { front: null, back: pick([{}, { name: 'lan' }, { external: true }]) },
    volumes: { data: pick([null, { name: '${COMPOSE_PROJECT_NAME}-data' }, { external: true }]) },
    secrets: { key: { file: './key' }, cert: { external: true } },
  }
}
