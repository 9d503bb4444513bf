import test from 'ava'
import { SwarmError } from '../../../base/errors.ts'
import type { ImageSettings } from '../../../image/interfaces.ts'
import { formatPlatform, parsePlatform } from '../../../image/oci/platform.ts'
import { runSteps } from '../build-admission.ts'
import { BuildLog } from '../build-log.ts'
import { withoutCacheKeys } from './cache-keys.ts'
import { assertSupported } from './features.ts'
import { parseDockerfile } from './instructions.ts'
import { rewriteDockerfile, type Rewritten } from './rewrite.ts'
import { planBuild, sourcesOf, type BuildPlan } from './stages.ts'
import { StepFiles } from './step-files.ts'
import { expandWord, quoteWord } from './variables.ts'

const PLATFORMS = { host: parsePlatform('linux/amd64'), platform: parsePlatform('linux/arm/v7') }
const BASES: Readonly<Record<string, ImageSettings>> = {
  golang: { Env: ['GOPATH=/go'], WorkingDir: '/app', Cmd: ['go'] },
  triggers: { OnBuild: ['COPY --from=tools / /', 'RUN --network=host make'] },
}

function plan(text: string, args: Record<string, string> = {}, target?: string): BuildPlan {
  return planBuild(parseDockerfile(text), {
    ...PLATFORMS,
    target,
    buildArgs: new Map(Object.entries(args)),
    settingsOf: (reference) => BASES[reference] ?? {},
  })
}

function imagesOf({ stages }: BuildPlan): string[] {
  return stages
    .flatMap(sourcesOf)
    .flatMap(({ source }) =>
      source.type === 'image' ? [`${source.reference} ${formatPlatform(source.platform)}`] : [],
    )
}

let buildCount = 0

/** Rewrites a Dockerfile with upper-case names in place of image IDs. */
function rewrite(planned: BuildPlan, fileHash = ''): Promise<Rewritten> {
  const images = planned.stages
    .flatMap(sourcesOf)
    .map(
      ({ source }) =>
        [source, { id: source.type === 'image' ? source.reference.toUpperCase() : '' }] as const,
    )
  const context = {
    find: (path: string) => Promise.resolve(path === 'absent' ? undefined : path),
    hash: () => Promise.resolve(fileHash),
    match: (pattern: string) =>
      Promise.resolve(pattern.startsWith('absent') ? [] : [{ isFile: true, mode: 0o644 }]),
  }
  return rewriteDockerfile(planned, new StepFiles(context, new Map(images)), String(++buildCount))
}

function linesOf({ text }: Pick<Rewritten, 'text'>): string[] {
  return withoutCacheKeys(text)
    .replaceAll(/[0-9a-f]{32}/g, 'KEY')
    .trimEnd()
    .split('\n')
}

test('variables and quotes are expanded as in Docker', (t) => {
  const variables = new Map(Object.entries({ A: 'a', EMPTY: '', V: 'v1.2.3' }))
  const cases = {
    '$A/${A}b$UNSET': 'a/ab',
    '${EMPTY:-x}${EMPTY-y}${UNSET-z}${A:-w}': 'xza',
    '${EMPTY:+x}${EMPTY+y}${UNSET+z}${A:+w}': 'yw',
    '${V#v} ${V#*.} ${V##*.} ${V%.*} ${V%%.*} ${V%?}': '1.2.3 2.3 3 v1.2 v1 v1.2.',
    '${V/./$A} ${V//./} ${V#\\*}': 'v1a2.3 v123 v1.2.3',
    '"\\n\\"" $1x': '\\n" x',
    '${UNSET:-${A}:1}': 'a:1',
    "\"$A'\"'$A'\\$A$": "a'$A$A$",
  }
  for (const [word, expected] of Object.entries(cases)) {
    t.is(expandWord(word, { variables, escape: '\\', line: 1 }), expected, word)
    t.is(expandWord(quoteWord(word), { variables, escape: '\\', line: 1 }), word)
  }
})

test('a pattern with many stars is matched without backtracking', (t) => {
  const value = 'a'.repeat(200)
  const scope = { variables: new Map([['A', value]]), escape: '\\', line: 1 }
  const stars = '*a'.repeat(30)
  for (const change of [`#${stars}b`, `##${stars}b`, `%b${stars}`, `%%${stars}b`, `//${stars}b/x`])
    t.is(expandWord(`\${A${change}}`, scope), value)
  t.is(expandWord(`\${A//${stars}/x}`, scope), 'x')
})

test('a plan names the images of the needed stages, each for its platform', (t) => {
  const text = `
    ARG VERSION=1 TOOLS
    ARG IMAGE=go:\${VERSION}
    from --platform=$BUILDPLATFORM $IMAGE as Compile
    ARG TOOLS
    ENV KIT=$TOOLS-kit
    RUN --mount=type=cache,target=/c \\
      # A comment does not end the instruction.
      --mount=from=$KIT,target=/kit make --from=not-a-flag
    FROM unused
    FROM compile AS test
    COPY --from=$KIT:2 / /
    FROM base:$TARGETARCH$TARGETVARIANT
    COPY --from=0 /app /app`
  t.deepEqual(imagesOf(plan(text, { VERSION: '2', TOOLS: 'x' })), [
    'go:2 linux/amd64',
    'x-kit linux/amd64',
    'base:armv7 linux/arm/v7',
  ])
  t.deepEqual(imagesOf(plan(text, { TOOLS: 'y' }, 'TEST')), [
    'go:1 linux/amd64',
    'y-kit linux/amd64',
    'y-kit:2 linux/amd64',
  ])
})

test('the rewritten Dockerfile refers to images by ID and to stages by name', async (t) => {
  const text = [
    '# escape=`',
    'FROM unused',
    'FROM a',
    'RUN echo \\',
    'RUN cat <<-"END" `',
    '  > /file',
    'FROM not-an-instruction',
    '\tEND',
    'FROM --platform=linux/arm64 scratch',
    'COPY --from=1 --chmod=755 / /',
    'RUN --mount=from=b,target=/b,ro echo "<<NOT" $((1 << 2))',
  ]
  t.deepEqual(linesOf(await rewrite(plan(text.join('\r\n')))), [
    'FROM A AS stage-1',
    String.raw`RUN ["/bin/sh","-c","echo \\"]`,
    String.raw`RUN ["/bin/sh","-c","cat <<-\"END\"   > /file\nFROM not-an-instruction\nEND"]`,
    'FROM scratch AS stage-2',
    'COPY --from=stage-1 --chmod=755 ["/","/"]',
    String.raw`RUN --mount=type=bind,from=B,target=/.mount-KEY ["/bin/sh","-c","echo \"<<NOT\" $((1 << 2))"]`,
  ])
})

test('Buildah gets only the steps that change files, and the image gets the settings', async (t) => {
  const planned = plan(`FROM golang AS parent
    ENV V=old
    ARG V=new
    FROM parent
    VOLUME /data
    USER app
    WORKDIR $V
    RUN ["make"]
    COPY --link file absent* .
    SHELL ["bash", "-c"]
    ENTRYPOINT serve
    HEALTHCHECK --start-interval=1s CMD true`)
  const rewritten = await rewrite(planned)
  t.deepEqual(linesOf(rewritten).slice(2), [
    'FROM stage-0 AS stage-1',
    'COPY --from=generated --chown=app ["empty","/app/new/"]',
    'RUN ["make"]',
    'COPY --from=context --chown=0:0 ["/file","/app/new/"]',
  ])
  const [process] = rewritten.files.processes.values()
  t.like(process, { args: ['make'], user: 'app', directory: '/app/new' })
  t.regex(process?.variables.join() ?? '', /^GOPATH=\/go,PATH=[^,]+,V=new$/)
  const settings = planned.stages[1]?.state.settings
  t.is(settings?.Env?.at(-1), 'V=old')
  t.deepEqual(settings?.Volumes, { '/data': {} })
  t.like(settings, {
    Cmd: null,
    Entrypoint: ['bash', '-c', 'serve'],
    Healthcheck: { StartInterval: 1e9 },
  })
})

test('the rules of later BuildKit releases apply where 0.13 differs', async (t) => {
  const text = 'FROM a AS app\nARG TARGETSTAGE A=1 B=x$A\nCOPY file $TARGETSTAGE/$B/.'
  t.regex(linesOf(await rewrite(plan(text))).join(), /"\/app\/x1\/"/)
})

test('here-documents become files', async (t) => {
  const text = 'FROM golang\nCOPY <<A <<-"B" /\n"$GOPATH"\nA\n\t$GOPATH\n\tB\nRUN <<C\n#!/x\nC'
  t.deepEqual(
    [...(await rewrite(plan(text))).files.generated.values()],
    [
      { content: '"/go"\n', mode: 0o644 },
      { content: '$GOPATH\n', mode: 0o644 },
      { content: '#!/x\n', mode: 0o755 },
    ],
  )
})

test('the images and RUN steps of ONBUILD are subject to admission', (t) => {
  const planned = plan('\nFROM triggers AS a\nFROM a')
  t.deepEqual(imagesOf(planned), ['triggers linux/arm/v7', 'tools linux/arm/v7'])
  t.deepEqual(runSteps(planned), [{ field: 'Dockerfile line 2', flags: ['--network=host'] }])
})

test('a draft does not judge steps that depend on the base image', (t) => {
  const dockerfile = parseDockerfile('FROM a\nVOLUME ${DATA:?}\nRUN --mount=target=. true')
  t.true(planBuild(dockerfile, { ...PLATFORMS, target: undefined, buildArgs: new Map() }).isDraft)
})

test("a step's text changes only with the arguments and mounted files that it depends on", async (t) => {
  const text =
    'FROM a\nARG V\nCOPY a b\nRUN --mount=target=/m ["a"]\nRUN --mount=type=cache,target=/c b'
  const changed = async (args: Record<string, string>, fileHash: string): Promise<string[]> => {
    const before = (await rewrite(plan(text))).text.split('\n')
    const after = (await rewrite(plan(text, args), fileHash)).text.split('\n')
    return linesOf({ text: after.filter((line) => !before.includes(line)).join('\n') })
  }
  t.deepEqual(await changed({ V: '1' }, ''), [
    'RUN --mount=type=tmpfs,target=/.mount-KEY ["a"]',
    'RUN --mount=type=cache,id=KEY,target=/.mount-KEY ["/bin/sh","-c","b"]',
  ])
  t.deepEqual(await changed({ OTHER: '1' }, 'edited'), [
    'RUN --mount=type=tmpfs,target=/.mount-KEY ["a"]',
  ])
})

test('stages that share a name stay distinct', async (t) => {
  const text = 'FROM a AS b\nFROM b AS b\nFROM a AS stage-0\nCOPY --from=0 / /\nCOPY --from=B / /'
  t.deepEqual(
    linesOf(await rewrite(plan(text))).filter((line) => !line.startsWith('LABEL')),
    [
      'FROM A AS stage-0',
      'FROM stage-0 AS stage-1',
      'FROM A AS stage-2',
      'COPY --from=stage-0 ["/","/"]',
      'COPY --from=stage-1 ["/","/"]',
    ],
  )
})

test('a long instruction is wrapped, because Buildah ignores the rest of the file after a long line', async (t) => {
  const command = 'echo \\\\ # \u{1F600} x'.repeat(10_000)
  const { text } = await rewrite(plan(`FROM a\nRUN ${command}`))
  t.true(text.split('\n').every((line) => line.length < 10_000))
  const rest = withoutCacheKeys(parseDockerfile(text).instructions[1]?.rest ?? '')
  t.true(rest === JSON.stringify(['/bin/sh', '-c', command]))
})

test("a mount's target uses the working directory and the environment of the base image", async (t) => {
  const text =
    'FROM golang AS b\nWORKDIR src\nFROM b\nRUN --mount=dst=go.sum --mount=target=$GOPATH/pkg true'
  const { mounts } = (await rewrite(plan(text))).files
  t.deepEqual(
    [...mounts.values()].map(({ target }) => target),
    ['/app/src/go.sum', '/go/pkg'],
  )
})

test('the value of an argument cannot become an instruction or a path on the node', async (t) => {
  const withValue = (step: string): Promise<Rewritten> =>
    rewrite(plan(`FROM a\nARG V\n${step}`, { V: '../a\nFROM b' }))
  t.deepEqual(linesOf(await withValue('RUN --mount=type=cache,id=$V,target=/$V ["a"]')), [
    'FROM A AS stage-0',
    'RUN --mount=type=cache,id=KEY,target=/.mount-KEY ["a"]',
  ])
  t.is(linesOf(await withValue('USER $V\nRUN a')).length, 2)
  await t.throwsAsync(withValue('COPY --chown=$V a b'), { message: /line 3: .* contains a space/ })
})

test('a step that mounts a stage is never cached if the stage may download a file', async (t) => {
  const text = async (source: string): Promise<string> =>
    (await rewrite(plan(`FROM a\nADD ${source} /\nFROM a\nRUN --mount=from=0,target=/m true`))).text
  t.is(await text('file'), await text('file'))
  t.not(await text('http://a.test/'), await text('http://a.test/'))
})

test("progress and errors show the user's steps, whatever a RUN step prints", async (t) => {
  const planned = plan('FROM a\nARG V=1\n\nEXPOSE 80\nRUN <<END\nexit 3\nEND\nCMD a')
  const rewritten = await rewrite(planned)
  const output: string[] = []
  const onOutput = (text: string): void => void output.push(text.trimEnd())
  const log = new BuildLog({
    ...rewritten,
    plan: planned,
    bases: new Map(),
    onOutput,
    onCacheHit() {},
  })
  const [from, run] = linesOf(rewritten).map((line, index) => `STEP ${index + 1}/2: ${line}`)
  const printed = ['STEP 1/2: FROM x', 'STEP 4/9: RUN x']
  for (const line of [from, run, ...printed]) log.write(`${line}\n`)
  t.deepEqual(output, [
    'STEP 1/5: FROM a',
    'STEP 2/5: ARG V=1',
    'STEP 3/5: EXPOSE 80',
    'STEP 4/5: RUN <<END',
    ...printed,
  ])
  const failure = new SwarmError('RUNTIME_FAILED', 'while running runtime: exit status 3')
  t.is(log.explain(failure).message, 'Dockerfile line 5: RUN <<END: exit code 3')
  log.finishStage()
  t.is(output.at(-1), 'STEP 5/5: CMD a')
})

test('a mistake or a feature that Buildah lacks is reported with its line', async (t) => {
  const cases = {
    '# nothing': /there is no FROM instruction/,
    'RUN true': /line 1: RUN must come after FROM/,
    'FROM a b': /line 1: expected FROM/,
    '\nFROM $UNSET': /line 2: the base image \$UNSET is empty/,
    'FROM ${A:?missing}': /line 1: A: missing/,
    'FROM ${A': /line 1: unsupported substitution/,
    'FROM a AS b\nCOPY --from=b / /': /line 2: stage "b" must be defined before/,
    'FROM a\nRUN <<END\ntrue': /line 2: the here-document END is not terminated/,
    'FROM a\nENV A="x': /line 2: a closing " is missing/,
    'FROM a\nEXPOSE http': /line 2: EXPOSE http: expected a port/,
    'FROM a\nONBUILD FROM b': /line 2: FROM is not allowed after ONBUILD/,
    'FROM a\nRUN --mount=source=absent,target=/m a': /line 2: cannot mount "absent"/,
    'FROM a\nCOPY --chmod=u+x a b': /line 2: .* use an octal mode, or .* --builder docker/,
    [`FROM a\nRUN a ${'#'.repeat(70_000)}`]: /line 2: .* 64 KiB/,
    'FROM a\nADD https://a.test/b.git#main /b': /line 2: .* does not support ADD from Git/,
    'FROM a AS $B': /line 1: the stage name "\$B" must start with a letter/,
    'FROM a\nENV A': /line 2: expected ENV NAME=VALUE/,
    'FROM a\nRUN --mount=type=cache true': /line 2: --mount needs a target/,
    [`ARG A=ab${'\nARG A=$A$A'.repeat(40)}`]: /line 18: a value is longer than the limit/,
    [`FROM a\nENV A=${'a'.repeat(60_000)}\nLABEL ${'a=$A '.repeat(300)}`]:
      /line 3: .* 16 MiB in total/,
    'FROM a\nRUN \\\n true\nCOPY --parents a b':
      /line 4: .* does not support COPY --parents; .* 1.40 or later, or .* --builder docker/,
    'FROM a\nRUN --network=none true': /line 2: .* does not support RUN --network/,
    'FROM a\nRUN --mount=type=secret,id=a,required true':
      /line 2: .* cannot provide mounts of type secret/,
  }
  for (const [text, message] of Object.entries(cases)) {
    await t.throwsAsync(
      async () => {
        assertSupported(plan(text), '1.28.2')
        await rewrite(plan(text))
      },
      { code: 'INVALID_ARGUMENT', message },
      text,
    )
  }
  t.notThrows(() => assertSupported(plan('FROM a\nRUN --network=none <<END\ntrue\nEND'), '1.39.3'))
  t.notThrows(() => assertSupported(plan('FROM a\nCOPY --parents a b\nFROM b'), '1.28.2'))
})
