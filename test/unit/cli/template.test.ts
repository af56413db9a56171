import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { compileTemplate } from '../../../src/cli/output/template.ts'

const data = {
  Name: 'web',
  ID: 'abcdef',
  Labels: { b: '2', a: '1' },
  Ports: [
    { Port: 80, Public: true },
    { Port: 443, Public: false },
  ],
  NetworkSettings: { IPAddress: '172.17.0.2', Networks: { bridge: { IPAddress: '172.17.0.2' } } },
  Empty: '',
  Count: 3,
}

describe('templates print what Go prints', () => {
  for (const [source, expected] of [
    ['{{.Name}}', 'web'],
    ['{{ .NetworkSettings.IPAddress }}', '172.17.0.2'],
    ['{{ .NetworkSettings.IpAddress }}', '172.17.0.2'],
    ['{{json .Labels}}', '{"b":"2","a":"1"}'],
    ['{{json "<"}}', '"\\u003c"'],
    ['{{.Labels}}', 'map[a:1 b:2]'],
    ['{{range .Ports}}{{.Port}},{{end}}', '80,443,'],
    ['{{range $k, $v := .Labels}}{{$k}}={{$v}} {{end}}', 'a=1 b=2 '],
    ['{{range $p := .Ports}}{{if $p.Public}}{{$p.Port}}{{else}}-{{end}}{{end}}', '80-'],
    ['{{if .Empty}}x{{else if eq .Count 3}}three{{else}}y{{end}}', 'three'],
    ['{{with .NetworkSettings}}{{.IPAddress}}{{end}}', '172.17.0.2'],
    ['{{range .Nothing}}x{{else}}none{{end}}', 'none'],
    ['{{index .Labels "a"}}{{(index .Ports 1).Port}}{{len .Ports}}', '14432'],
    ['{{.Name | upper | printf "%q"}}', '"WEB"'],
    ['{{printf "%-5s|%03d" .Name .Count}}', 'web  |003'],
    ['{{join (split "a,b" ",") "-"}}', 'a-b'],
    ['{{.ID | truncate}}'.replace('| truncate', ''), 'abcdef'],
    ['{{truncate .ID 3}}', 'abc'],
    ['a  {{- .Name -}}  b', 'awebb'],
    ['{{/* nothing */}}x', 'x'],
    ['{{$x := 1}}{{if true}}{{$x = 2}}{{end}}{{$x}}', '2'],
    ['{{and .Name .Count}} {{or .Empty "d"}} {{not .Empty}}', '3 d true'],
    ['{{range .Ports}}{{if .Public}}{{continue}}{{end}}{{.Port}}{{end}}', '443'],
    ['{{if and .Missing .Name}}yes{{else}}no{{end}}', 'no'],
    ['{{.Missing}}', '<no value>'],
    ['{{"}}"}}', '}}'],
    ['{{range $i, $p := .Ports}}{{$i}}{{end}}', '01'],
    ['{{$.Name}}', 'web'],
  ] as const) {
    test(source, () => assert.equal(compileTemplate(source).execute(data), expected))
  }
})

describe('errors are named', () => {
  for (const [source, message] of [
    ['{{.Name', /unclosed action/],
    ['{{nope .Name}}', /function "nope" not defined/],
    ['{{if .Name}}x', /unexpected EOF/],
    ['{{end}}', /unexpected \{\{end\}\}/],
    ['{{.Name.Deeper}}', /can't evaluate field Deeper/],
    ['{{(.Name}}', /unclosed left paren/],
    ['{{index .Ports 9}}', /index out of range/],
    ['{{$nope}}', /undefined variable "\$nope"/],
  ] as const) {
    test(source, () => assert.throws(() => compileTemplate(source).execute(data), message))
  }
  test('a strict template refuses a key that does not exist', () => {
    assert.throws(
      () => compileTemplate('{{.Missing}}', { strict: 'keys' }).execute(data),
      /map has no entry for key "Missing"/,
    )
  })
})
