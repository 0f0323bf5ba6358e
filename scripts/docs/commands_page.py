"""Renders the reference of all commands from their help."""

import re
from collections import Counter
from collections.abc import Iterator
from itertools import groupby

from clap_help import Command, Option, ReadHelp, read_command
from markup import code, fenced, inline, link, page, paragraph, sentences, table

INTRODUCTION = (
    "`make fix` generates this page from `rookery --help` and the help of each command, and a check keeps it current. "
    "[The command line](cli.md) explains how commands connect, retry and confirm."
)
SHARED_HEADING = "Shared options"
# A flag that is the same in this number of commands is described only once.
SHARED_COMMANDS_MIN = 15


def render(read_help: ReadHelp) -> str:
    root = read_command(read_help)
    counts = Counter(option for command in root.walk() for option in command.options if option.flag)
    shared = [option for option, count in counts.items() if count >= SHARED_COMMANDS_MIN]
    shared.sort(key=lambda option: option.flag)
    index = [
        [link(heading, heading), ", ".join(map(command_link, commands))] for heading, commands in root.groups.items()
    ]
    blocks = ["# Commands", paragraph(INTRODUCTION), table(["group", "commands"], index), *prose(root.after_help)]
    blocks += shared_section(root, shared)
    for heading, commands in root.groups.items():
        blocks.append(f"## {heading}")
        for command in commands:
            blocks += command_section(command, shared, level=3)
    return page(blocks)


def command_link(command: Command) -> str:
    return link(code(command.name.split()[-1]), command.name)


def shared_section(root: Command, shared: list[Option]) -> list[str]:
    variants = Counter(option.flag for option in shared)
    rows = []
    for option in shared:
        users = ", ".join(commands_with(option, root)) if variants[option.flag] > 1 else ""
        rows.append([*option_row(option), users])
    return [
        f"## {SHARED_HEADING}",
        paragraph(
            "Every command takes `--help`. The section of each command says which of these options it takes. If the "
            "meaning of an option depends on the command, the last column says where each meaning applies."
        ),
        table(["option", "description", "default", "commands"], rows),
    ]


def commands_with(option: Option, command: Command) -> Iterator[str]:
    """Names the commands that have the option. A command stands for all of its subcommands."""
    if all(option in each.options for each in command.walk() if not each.subcommands):
        yield code(command.name.removeprefix("rookery "))
    else:
        for subcommand in command.subcommands:
            yield from commands_with(option, subcommand)


def command_section(command: Command, shared: list[Option], level: int) -> Iterator[str]:
    yield f"{'#' * level} {command.name}"
    yield from prose(sentences([command.about, command.aliases and f"Alias: `{command.aliases}`"]))
    yield fenced("text", command.usage)
    if command.subcommands:
        yield paragraph(f"Subcommands: {', '.join(map(command_link, command.subcommands))}.")
    own = [option for option in command.options if option not in shared]
    yield table(["option", "description", "default"], [option_row(option) for option in own])
    if flags := sorted(option.flag for option in command.options if option in shared):
        yield paragraph(f"{link(SHARED_HEADING, SHARED_HEADING)}: {', '.join(map(code, flags))}.")
    yield from prose(command.after_help)
    for subcommand in command.subcommands:
        yield from command_section(subcommand, shared, level + 1)


def option_row(option: Option) -> list[str]:
    values = ", ".join(code(value) + (meaning and f" ({inline(meaning)})") for value, meaning in option.values)
    description = [
        inline(re.sub(r" \[([a-z.]+)\]$", r" (setting `\1`)", option.description)),
        values and f"Values: {values}",
        option.variable and f"Variable: {code(option.variable)}",
    ]
    # A default of several words describes the value.
    default = inline(option.default) if " " in option.default else option.default and code(option.default)
    return [code(option.syntax), sentences(description), default]


def prose(text: str) -> Iterator[str]:
    """Renders the paragraphs of a help text, and its indented lines as code."""
    for block in filter(None, text.split("\n\n")):
        for is_indented, lines in groupby(block.splitlines(), key=lambda line: line.startswith("  ")):
            stripped = [line.strip() for line in lines]
            yield examples(stripped) if is_indented else paragraph(inline(" ".join(stripped)))


def examples(lines: list[str]) -> str:
    """Turns the remark beside each example into a shell comment, so that the example can be pasted."""
    if lines[0][0].isdigit():
        return fenced("text", lines)  # the exit codes
    return fenced("sh", (re.sub(r" {2,}", r"\g<0># ", line, count=1) for line in lines))
