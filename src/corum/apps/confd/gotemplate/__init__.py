"""Go's `text/template` in Python: `Template(name, text, functions).render(data)`.

It does no I/O. Output and errors match Go's, which `tests/apps/confd` checks. Read `values`,
`lexer`, `nodes`, `parser`, `evaluate`; `printing` is `fmt`, `functions` checks arguments,
`builtins` come with every template.
"""

from corum.apps.confd.gotemplate.evaluate import Template
from corum.apps.confd.gotemplate.lexer import TemplateError

__all__ = ["Template", "TemplateError"]
