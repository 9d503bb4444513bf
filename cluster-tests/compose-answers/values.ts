/** Generates the values of a Compose project: text with variables, files of variables, services. */
import type { Dice } from './dice.ts'
import { Raw } from './yaml-text.ts'

/** Text that may refer to variables. `MISSING` is never set. */
export function template(dice: Dice, depth = 0): string {
  const { chance, some, word } = dice
  const part = (): string => {
    const name = word('ONE¦TWO¦SHELL_SET¦EMPTY¦MISSING¦lower_1', 'COMPOSE_PROJECT_NAME')
    if (chance(depth > 1 ? 100 : 45)) {
      return word(
        'a¦b c¦-¦:¦/x¦1¦é¦=¦$$¦$$ONE¦$${ONE}¦{}¦{"a":1}¦[{"a":{}},{"b":2}]¦{{.Name}}¦?¦+¦#¦,',
        '{¦}¦}}¦{{¦$¦$1¦$(a)¦ ¦\\¦\\n¦\\$¦\\\\¦\'¦"¦ #¦\n¦:-¦$$$¦$${',
      )
    }
    if (chance(40))
      return chance(1) ? word('${}¦${ONE¦${1}¦${ONE/a/b}') : word(`$${name}¦\${${name}}`)
    const operand = chance(15) ? '' : template(dice, depth + 1)
    return `\${${name}${word(':-¦:-¦-¦:+¦+', ':?¦?')}${operand}}`
  }
  return some(depth === 0 ? 3 : 2, part).join('')
}

/** A `.env` file or an `env_file`. */
export function variableFile(dice: Dice): string {
  const { chance, some, word } = dice
  const line = (): string => {
    const name =
      word('¦¦¦export ', '  ¦\t¦export\t') +
      word('A¦B¦ONE¦ONE¦TWO¦SHELL_SET¦lower_1', 'a.b¦a-b¦a[0]¦1A¦exported')
    if (chance(12)) return word(`¦# note¦${name}¦${name}=`, `  # it's¦${name} ¦${name}= # note`)
    const text = chance(60) ? word('1¦two words¦a#b¦p@ss=', 'C:\\dir\\¦`a`¦a\tb') : template(dice)
    const escape = chance(25)
      ? word('\\n¦\\t¦\\"¦\\\\¦\\$ONE¦\n¦\\d', "\\a¦\\0101¦\\'¦\\c¦\\0¦\\x41")
      : ''
    const quoted = [`"${text.replaceAll('"', '\\"')}${escape}"`, `'${text}${escape}'`]
    const value = dice.pick([text.replaceAll('\n', ''), text.replaceAll('\n', ''), ...quoted])
    return name + word('=', ' = ¦= ¦: ¦:') + value + word('¦¦¦ # note', ' ¦#note¦\t# note¦;')
  }
  const text = some(4, line).join('\n') + word('\n¦\n¦')
  return chance(5) ? text.replaceAll('\n', '\r\n') : text
}

function command(dice: Dice): unknown {
  const { chance, some, word } = dice
  const part = (): string =>
    word(
      `run¦-v¦--port=80¦"a b"¦'a  b'¦"a && b"¦--x="1 2"¦$$HOME¦\${ONE:-d}¦a\\ b¦"a\\"b"¦''¦*.txt¦é`,
      `&&¦|¦a;b¦>log¦2>&1¦<in¦$$(a b)¦\`a b\`¦(a)¦"$$(a)"¦#¦a\\nb¦"a\\tb"¦'a\\nb'¦"\\d"¦\\¦\\\n¦\n¦"¦""a¦$ONE`,
    )
  if (chance(8)) return dice.pick([null, '', []])
  return chance(70) ? some(5, part).join(word(' ', '  ¦\t')) : some(3, () => template(dice))
}

/** Mappings and lists of `NAME=value`. */
function pairs(dice: Dice, names: string): unknown {
  const { chance, some, word } = dice
  const scalar = (): Raw =>
    new Raw(
      word(
        '1¦true¦yes¦No¦off¦1.10¦0440¦0x1F¦1e3¦1_000¦22:22¦-1¦0.5¦08¦1.2.3¦True¦12345678¦1000000.5',
        '2001-12-14¦2001-12-14T21:59:43.10-05:00¦2001-1-2 3:04:05¦2001-13-45¦0o17¦0b11¦+1¦.5¦1.¦-0¦-0.0¦1e21¦' +
          '0.00001¦99999999999999999999¦0xFFFFFFFFFFFFFFFF¦1_¦.inf¦!!str 010¦!!float 1¦!!int "7"¦!!null ""¦! 010¦' +
          '!!binary aGk=¦!other 010¦=¦<<¦"\\x41\\u00e9\\e\\/\\ "¦"it\\\'s"¦a:b¦a#b¦-a¦?a¦a?b¦:a¦@a¦%a',
      ),
    )
  const entries = some(3, () => [word(names), chance(12) ? null : template(dice)] as const)
  if (chance(45)) return entries.map((entry) => (entry[1] === null ? entry[0] : entry.join('=')))
  return Object.fromEntries(entries.map(([name, text]) => [name, chance(30) ? scalar() : text]))
}

/** A generator for each key of a service. `others` are the services that it may depend on. */
export function serviceKeys(dice: Dice, others: readonly string[]): Record<string, () => unknown> {
  const { chance, pick, some, word } = dice
  const raw = (usual: string, odd = usual): Raw => new Raw(word(usual, odd))
  const list = (usual: string, odd = usual): string[] => [
    ...new Set(some(3, () => word(usual, odd))),
  ]
  const oneOrList = (usual: string): unknown => (chance(30) ? word(usual) : list(usual))
  const part = (all: Record<string, unknown>): object =>
    Object.fromEntries(Object.entries(all).filter(() => chance(55)))
  const flag = (): Raw => raw('true¦false¦"true"¦${MISSING:-false}', 'yes¦off¦Y¦"On"¦TRUE')
  const count = (): Raw => raw('1¦2¦"3"¦${MISSING:-2}', '0¦010¦"010"¦0x2¦2.0¦+2')
  const size = (): string => word('64m¦1g¦512M¦1.5G¦128mb¦67108864', '1GiB¦64 m¦.5g¦1.g¦1e8¦0.7g')
  const time = (): string =>
    word('10s¦1m30s¦500ms¦2h¦1d¦1.5s¦${MISSING:-5s}', '1w2d¦1.5d¦.5s¦1.s¦+3s¦0¦0s¦30¦1000000μs¦1D')
  const port = (): unknown =>
    chance(80)
      ? word(
          '80¦8080:80¦8081:80¦53:53/udp¦127.0.0.1:9000:90¦${MISSING:-70}:70¦60-61:60-61',
          '8080:81¦[::1]:82:82¦::1:83:83¦84:84/TCP¦:85¦127.0.0.1::86¦0:87¦40-41¦50-51:50¦88:88/',
        )
      : {
          target: raw('80¦"90"'),
          ...part({ published: raw('8080¦"8082"'), protocol: word('tcp¦udp') }),
        }
  const mount = (): unknown =>
    chance(75)
      ? word(
          'data:/data¦data:/other:ro¦./a:/data¦./b:/b:ro¦../c:/c:z¦/srv:/srv/¦~/d:/d¦.:/app',
          '/cache¦data:/data/¦./e/:/e:rw,Z¦/a//b/:/f/../g¦data:/h:nocopy¦./i:/i:ro,rw¦./j:/j:other¦.k:/k',
        )
      : {
          ...pick([
            { type: 'volume', source: 'data' },
            { type: 'bind', source: word('./a¦a¦/a') },
          ]),
          target: word('/data¦/b'),
          ...part({ read_only: flag() }),
        }
  const variableFiles = (): unknown =>
    chance(80)
      ? word('one.env¦./two.env', '.env')
      : { path: word('one.env¦none.env'), required: false, ...(chance(30) && { format: 'raw' }) }
  const condition = (): object => ({
    condition: word('service_started¦service_healthy'),
    ...part({ required: flag() }),
  })
  const named = (names: readonly string[], settings: () => unknown): unknown =>
    chance(50) ? names : Object.fromEntries(names.map((name) => [name, settings()]))
  return {
    image: () => word('app¦app:1¦registry.example/app:${MISSING:-2}'),
    build: () =>
      chance(40)
        ? word('.¦./app')
        : part({ context: word('.¦app'), target: word('dev¦prod'), args: pairs(dice, 'A¦B¦ONE') }),
    command: () => command(dice),
    entrypoint: () => command(dice),
    environment: () => pairs(dice, 'A¦B¦C¦ONE¦SHELL_SET¦EMPTY¦a.b'),
    env_file: () => (chance(30) ? 'one.env' : some(2, variableFiles)),
    labels: () => pairs(dice, 'a¦b.c¦ONE'),
    label_file: () => oneOrList('one.env¦two.env'),
    profiles: () => list('debug¦tools¦${MISSING:-debug}'),
    depends_on: () => named([...new Set(some(2, () => pick(others)))].filter(Boolean), condition),
    networks: () =>
      named(list('front¦back¦default'), () => (chance(50) ? null : { aliases: list('x¦y¦z') })),
    ports: () => some(3, port),
    volumes: () => some(3, mount),
    secrets: () =>
      some(2, () =>
        chance(50)
          ? word('key¦cert')
          : {
              source: word('key¦cert'),
              ...part({ target: word('key¦/etc/key'), mode: raw('0440¦"0400"¦0o444') }),
            },
      ),
    healthcheck: () =>
      part({
        test: pick([template(dice), ['CMD', 'check'], ['NONE']]),
        interval: time(),
        timeout: time(),
        start_period: time(),
        retries: count(),
        ...(chance(20) && { disable: flag() }),
      }),
    stop_grace_period: time,
    restart: () => raw('always¦unless-stopped¦"no"¦no¦on-failure¦on-failure:3', 'false¦none¦""'),
    deploy: () =>
      part({
        replicas: count(),
        labels: pairs(dice, 'a¦b'),
        resources: { limits: part({ cpus: raw('0.5¦"1.5"¦2', '.5¦1.¦"1e0"'), memory: size() }) },
        restart_policy: {
          condition: word('any¦on-failure¦none¦unless-stopped¦always¦no'),
          ...part({ delay: time(), max_attempts: count() }),
        },
      }),
    shm_size: size,
    user: () => raw('app¦"1000"¦1000:1000¦${MISSING:-0}:0', '1000¦""'),
    working_dir: () => word('/app¦/${ONE}', ''),
    tty: flag,
    init: flag,
    read_only: flag,
    cap_add: () => list('NET_ADMIN¦SYS_TIME¦CHOWN'),
    dns: () => oneOrList('192.0.2.1¦192.0.2.2¦${MISSING}'),
    tmpfs: () => oneOrList('/run¦/tmp¦/var/cache:size=1m'),
    extra_hosts: () =>
      chance(60)
        ? list('a:192.0.2.1¦a=192.0.2.2¦b:::1¦c=[::2]', 'd=192.0.2.1,192.0.2.2')
        : part({ a: '192.0.2.3', b: ['::3', '192.0.2.4'] }),
    sysctls: () =>
      pick([{ 'net.core.somaxconn': count() }, list('net.core.somaxconn=9¦net.ipv4.ip_forward=1')]),
    ulimits: () => part({ nproc: count(), nofile: pick([count(), { soft: count(), hard: 9 }]) }),
    logging: () =>
      part({
        driver: word('json-file¦local'),
        options: part({ 'max-size': '1m', 'max-file': count() }),
      }),
  }
}
