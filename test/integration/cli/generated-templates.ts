/** Generates Go templates that need no data. Some have mistakes, such as a comparison of a number with a string. */
import * as fc from 'fast-check'

const pick = (...texts: readonly string[]): fc.Arbitrary<string> => fc.constantFrom(...texts)
const all = (...parts: readonly (fc.Arbitrary<string> | string)[]): fc.Arbitrary<string> =>
  fc.tuple(...parts.map((part) => (typeof part === 'string' ? fc.constant(part) : part))).map((texts) => texts.join(''))
const oneOf = (...choices: readonly fc.Arbitrary<string>[]): fc.Arbitrary<string> =>
  fc.oneof({ maxDepth: 2 }, ...choices)

const { nodes } = fc.letrec<Record<'text' | 'number' | 'truth' | 'value' | 'node' | 'nodes', string>>((tie) => {
  const text = tie('text')
  const number = tie('number')
  const truth = tie('truth')
  const value = tie('value')
  const body = tie('nodes')
  const open = pick('{{', '{{ ', '{{- ')
  const close = pick('}}', ' }}', ' -}}')
  return {
    text: oneOf(
      pick('""', '"a"', '"{{ .A }}"', '"a b"', '`"}}`', String.raw`"\t\x41\u00e9\""`, `"<a='&'>"`, '$s'),
      all('(', pick('print', 'println', 'html', 'js', 'urlquery'), ' ', value, ' ', value, ')'),
      all(
        '(printf "',
        pick('%s', '%5s|', '%-5s|', '%q', '%.1s', '%x', '%v%%', '%d', '%s %s', '-', '%03s'),
        '" ',
        text,
        ')',
      ),
      all('(printf "', pick('%d', '%03d', '%-3d|', '%x', '%X', '%o', '%b', '%+d', '%v', '%s'), '" ', number, ')'),
      all('(slice "abcdef" ', pick('0', '1 3', '6', '2 2', '4 9'), ')'),
      all('(index (split "a,b" ",") ', pick('0', '1'), ')'),
    ),
    number: oneOf(pick('0', '1', '-7', '0x1F', '010', '1_000', "'a'", '$n'), all('(len ', text, ')')),
    truth: oneOf(
      pick('true', 'false'),
      all('(', pick('eq', 'ne', 'lt', 'ge'), ' ', text, ' ', text, ')'),
      all('(', pick('eq', 'le', 'gt'), ' ', number, ' ', oneOf(number, number, number, text), ')'),
      all('(not ', value, ')'),
    ),
    value: oneOf(text, number, truth, pick('(index "ab" 1)'), all('(', pick('and', 'or'), ' ', value, ' ', value, ')')),
    node: oneOf(
      pick('a', ' b ', '\n', '}}', '{{/* "}} */}}', '{{- /* c */ -}}', '{{$s}}', '{{$n}}'),
      all(open, value, pick('', ' | print 1', ' | and 1', ' | not'), close),
      all(open, pick('$s := ', '$s = '), text, close),
      all(
        open,
        'if ',
        value,
        close,
        body,
        oneOf(pick(''), all('{{else}}', body), all('{{else if ', value, '}}', body)),
        '{{end}}',
      ),
      all('{{with $v := ', value, '}}{{.}}{{$v}}', body, '{{else}}', body, open, 'end', close),
      all(
        '{{range $i, $s := split "a,b,c" ","}}{{$i}}{{if eq $s "b"}}{{',
        pick('break', 'continue', '.'),
        '}}{{end}}',
        body,
        '{{end}}',
      ),
      all('{{range $n := ', pick('0', '2'), '}}', body, '{{else}}-{{end}}'),
      all('{{template "t" ', value, '}}'),
    ),
    nodes: fc.array(tie('node'), { minLength: 1, maxLength: 3 }).map((all) => all.join('')),
  }
})

const MISTAKES = [
  '{{',
  '{{end}}',
  '{{$x}}',
  '{{nosuch}}',
  '{{break}}',
  '{{"\\z"}}',
  '{{(1}}',
  '{{len}}',
  '{{1 2}}',
  '{{}}',
]

export const TEMPLATE = all(
  '{{define "t"}}<{{.}}>{{end}}{{$s := "s"}}{{$n := 5}}',
  nodes,
  nodes,
  fc.oneof({ arbitrary: pick(''), weight: 9 }, { arbitrary: pick(...MISTAKES), weight: 1 }),
)
