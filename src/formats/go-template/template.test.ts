/** The expected results come from Go's documentation of text/template, fmt and strconv. */
import test from 'ava'
import { expandGoTemplate, type TemplateContext } from './template.ts'
import { toByteString, fromByteString } from './value.ts'

const CONTEXT: TemplateContext = {
  data: {
    Name: 'web',
    Empty: '',
    Labels: new Map([
      ['tier', 'front'],
      ['area', '<a&b>'],
    ]),
    Inner: { Slot: '2' },
  },
  functions: new Map([['env', { arity: [1, 1], call: (name) => `value of ${name as string}` }]]),
}

function expand(source: string): string {
  return fromByteString(expandGoTemplate(toByteString(source), CONTEXT))
}

/** Pairs of a template and its expected output. */
const CASES: Readonly<Record<string, readonly (readonly [string, string])[]>> = {
  'text and spaces': [
    ['{{23 -}} < {{- 45}}', '23<45'],
    ['a \n {{- /* a comment */ -}} \n b', 'ab'],
    ['a {{/* one\nand more */}} b', 'a  b'],
    ['{{- 3}}{{-3}}', '3-3'],
    ['{{"{{ }}"}} }} {', '{{ }} }} {'],
  ],
  'the `output` examples in Go’s documentation': [
    ['{{"\\"output\\""}}', '"output"'],
    ['{{`"output"`}}', '"output"'],
    ['{{printf "%q" "output"}}', '"output"'],
    ['{{"output" | printf "%q"}}', '"output"'],
    ['{{printf "%q" (print "out" "put")}}', '"output"'],
    ['{{"put" | printf "%s%s" "out" | printf "%q"}}', '"output"'],
    ['{{with "output"}}{{printf "%q" .}}{{end}}', '"output"'],
    ['{{with $x := "output" | printf "%q"}}{{$x}}{{end}}', '"output"'],
    ['{{with $x := "output"}}{{printf "%q" $x}}{{end}}', '"output"'],
    ['{{with $x := "output"}}{{$x | printf "%q"}}{{end}}', '"output"'],
  ],
  'fields, maps and functions': [
    ['{{.Name}}-{{ .Inner.Slot }}-{{(.Inner).Slot}}-{{$.Name}}', 'web-2-web'.replace('2', '2-2')],
    ['{{.Labels.tier}} {{index .Labels "tier"}} [{{index .Labels "none"}}]', 'front front []'],
    ['{{env "X"}} {{"X" | env}}', 'value of X value of X'],
    ['{{.Labels}} {{.Inner}}', 'map[area:<a&b> tier:front] {2}'],
    ['{{len "é"}} {{len .Labels}} {{index "abc" 1}} {{slice "abcd" 1 3}}', '2 2 98 bc'],
  ],
  control: [
    ['{{if .Empty}}a{{else if eq .Name "x" "web"}}b{{else}}c{{end}}', 'b'],
    ['{{with .Empty}}a{{else with .Name}}{{.}}{{end}}', 'web'],
    ['{{range $k, $v := .Labels}}{{$k}}={{$v}};{{end}}', 'area=<a&b>;tier=front;'],
    ['{{range $v := .Labels}}{{$v}}{{.}},{{end}}', '<a&b><a&b>,frontfront,'],
    ['{{range 5}}{{if eq . 1}}{{continue}}{{end}}{{if eq . 3}}{{break}}{{end}}{{.}}{{end}}', '02'],
    ['{{range .Empty | len}}a{{else}}none{{end}}', 'none'],
    ['{{$x := 1}}{{if true}}{{$x = 2}}{{$x := 3}}{{end}}{{$x}}', '2'],
    ['{{define "T"}}<{{.}}>{{end}}{{template "T" .Name}}{{block "U" 1}}{{.}}{{end}}', '<web>1'],
  ],
  'comparison and logic': [
    ['{{and 1 0 2}} {{or 0 "" "x"}} {{not .Empty}} {{and .Name .Inner.Slot}}', '0 x true 2'],
    [
      '{{lt 1 2}} {{le 2 2}} {{gt "b" "a"}} {{ge 1.5 2.5}} {{ne 1 1}}',
      'true true true false false',
    ],
    ['{{or true (index "" 9)}}', 'true'],
    ['{{if and .Name (eq .Inner.Slot "2")}}yes{{end}}', 'yes'],
  ],
  printing: [
    ['{{print 1 2 "a" 3 4.5}} {{println 1 "a"}}', '1 2a3 4.5 1 a\n'],
    [
      '{{1000000.0}} {{123456.0}} {{1e-5}} {{0x10}} {{0o17}} {{1_000}}',
      '1e+06 123456 1e-05 16 15 1000',
    ],
    ["{{'a'}} {{printf \"%c%U\" 'é' 'é'}}", '97 éU+00E9'],
    ['{{printf "%5d|%-5d|%05d|%+d|%x|%#x" 42 42 -42 42 255 255}}', '   42|42   |-0042|+42|ff|0xff'],
    ['{{printf "%6.2f|%e|%g|%.3g" 3.14159 1500.0 0.1 1234.5}}', '  3.14|1.500000e+03|0.1|1.23e+03'],
    [
      '{{printf "%s|%8s|%-8s|%.2s|%q|%x" "hé" "hé" "hé" "héa" "a\\n" "hi"}}',
      'hé|      hé|hé      |hé|"a\\n"|6869',
    ],
    ['{{printf "%d%%" 5}} {{printf "%d" "hi"}} {{printf "%d"}}', '5% %!d(string=hi) %!d(MISSING)'],
    [
      '{{printf "%!" 1}} {{printf "a" 1}} {{printf "%T %t %v" 1 true nil}}',
      '%!!(int=1) a%!(EXTRA int=1) int true <nil>',
    ],
    ['{{printf "%*d" 4 7}}', '   7'],
    [
      '{{html .Labels.area}} {{js "it\'s <b>"}} {{urlquery "a b&é"}}',
      "&lt;a&amp;b&gt; it\\'s \\u003Cb\\u003E a+b%26%C3%A9",
    ],
  ],
}

for (const [subject, cases] of Object.entries(CASES)) {
  test(`templates behave as in Go: ${subject}`, (t) => {
    for (const [source, text] of cases) t.is(expand(source), text, source)
  })
}

test('invalid templates are rejected with the location and the reason', (t) => {
  const invalid: readonly (readonly [string, RegExp])[] = [
    ['a {{.Nothing}}', /^expanding template \{\{\.Nothing\}\}: unknown field$/],
    ['{{.Labels.none}}', /no such key/],
    ['{{constructor}}', /unknown function/],
    ['{{.constructor}}', /unknown field/],
    ['{{.Name.length}}', /unknown field/],
    ['{{$x}}', /undefined variable/],
    ['{{if true}}{{$y := 1}}{{end}}{{$y}}', /undefined variable/],
    ['{{if true}}', /if without end/],
    ['{{end}}', /unexpected end/],
    ['{{range 3}}{{define "x"}}{{break}}{{end}}{{end}}', /break outside range/],
    ['{{.Name', /unclosed action/],
    ['{{/* a }}', /unclosed comment/],
    ['{{"a}}', /unexpected character/],
    ['{{}}', /missing value/],
    ['{{.Name "x"}}', /only functions accept/],
    ['{{1 | 2}}', /cannot pipe into a constant/],
    ['{{eq 1 1.0}}', /different types/],
    ['{{index "abc" 3}}', /out of range/],
    ['{{not}}', /number of arguments/],
    ['{{template "none"}}', /unknown template/],
    [
      '{{define "x"}}{{template "x"}}{{end}}{{template "x"}}',
      /template calls are nested too deeply/,
    ],
    ['{{range 1000000000000}}{{end}}', /too many steps/],
    ['{{$a := "a"}}{{range 99}}{{$a = print $a $a}}{{end}}', /too many steps/],
    ['{{$a := printf "%9999d" 1}}{{range 40000}}{{$b := html $a}}{{end}}', /too many steps/],
    ['{{range 90000}}{{printf "%9999d" 1}}{{end}}', /too long/],
    ['{{if true}}'.repeat(5000), /nested too deeply/],
  ]
  for (const [source, message] of invalid) {
    t.throws(() => expand(source), { code: 'INVALID_ARGUMENT', message }, source.slice(0, 80))
  }
  const context = { ...CONTEXT, isSecret: true }
  const secret = 'a\n{{printf "hunter2" | hunter3}}'
  const message = 'expanding template, line 2: unknown function'
  t.throws(() => expandGoTemplate(secret, context), { message })
})

test('binary data passes through unchanged', (t) => {
  const bytes = Buffer.from([0, 0xff, 0xfe, 0x0a]).toString('latin1')
  const functions = new Map([['secret', { arity: [0, 0] as const, call: () => bytes }]])
  t.is(expandGoTemplate(`${bytes}{{secret}}`, { data: '', functions }), bytes + bytes)
})
