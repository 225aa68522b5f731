"""The decorators and base methods of user-defined state machines, and the introspection of their classes.

- A machine is an ordinary class. `Bank()` creates a local instance that can be tested without a cluster.
- A machine is a dataclass, and its annotated fields are its state.
- Every version of a command has a signature with types that msgspec supports. The newest version is the method that has
  the command's name.
"""

import threading
from collections.abc import Callable
from dataclasses import MISSING
from datetime import UTC
from functools import cached_property
from inspect import Parameter, signature
from types import FunctionType, GenericAlias, TracebackType, UnionType
from typing import (
    Annotated,
    Any,
    ClassVar,
    Final,
    Literal,
    Self,
    TypeVar,
    Union,
    get_args,
    get_origin,
    get_type_hints,
    overload,
)

import msgspec
from msgspec import UNSET, Struct, UnsetType
from msgspec.msgpack import Decoder, Ext

from raftkv.errors import InvalidRequest, InvalidSettings, UnknownFormat
from raftkv.objects.machine.shapes import dropped_part, shape_of, typed_dict_paths
from raftkv.objects.machine.state_diff import comparable
from raftkv.objects.values.nesting import MAX_DEPTH, check_depth
from raftkv.objects.values.refusals import Unstorable, undefined_name, unsupported_note
from raftkv.objects.values.untyped_parts import UntypedParts, encode_leaves
from raftkv.objects.values.value_parts import plain_scalar, real_date, with_defaults
from raftkv.support.dates import datetime

_MARK: Final = "_raftkv_mark"


class Mark(Struct, frozen=True):
    """Metadata that `command` and `query` attach to a method. A query has version 0."""

    name: str
    version: int = 0


@overload
def command[Function: Callable[..., Any]](function: Function, /) -> Function: ...


@overload
def command[Function: Callable[..., Any]](
    *, version: int = 1, name: str | None = None
) -> Callable[[Function], Function]: ...


def command[Function: Callable[..., Any]](
    function: Function | None = None, /, *, version: int = 1, name: str | None = None
) -> Any:
    """Mark a method of a `Machine` as a command, which may change the state.

    Every process that follows the machine runs all commands in the same order. A command must therefore be
    deterministic: it may depend only on the state, its arguments and `Machine.now`. If it raises, its changes are
    rolled back and the caller gets the exception. A command that changes an attribute other than a field, in the
    instance or in the class, is rolled back too, and raises `InvalidRequest`.

    A call takes two writes to the log, one for the call and one for its effect. Concurrent calls share these writes.
    A rollback copies the whole state in every process. That is quick only if each field is a scalar, or a dict, list or
    set of scalars. If you have a large nested state and reject many calls, return the rejection instead of raising.

    Arguments and results are checked and copied, and datetimes arrive in UTC. An argument of the wrong type raises
    `InvalidRequest` before the call is sent, and a result of the wrong type raises ``TypeError``.
    docs/reference/stored-classes.md says what happens to an argument without a declared type. A result without a
    declared type keeps its decimals, UUIDs, dates, times and enum members.

    You can call a new command or version once every program has it. The hash ``NAME:programs`` lists what each program
    supports, and a crashed client stays listed for at most 30 seconds. But an embedded node stays listed for good. So
    if the node n3 is gone, delete its field with ``redis-cli hdel NAME:programs n3``. A later release may delete an old
    version, but must keep the command itself, even if the command only raises.

    If you change a class that a parameter uses, keep the old class for the old version. Otherwise two releases can each
    make a call that the other cannot read, and both are refused. No call is lost. To recover, give the parameter both
    types, such as ``str | list[str]``, and handle both in the command.

    Args:
        version: The version of this implementation, at least 1. Raise it when the behaviour or signature changes.
        name: The command that this method is an older version of. By default, the method's own name.
    """

    def mark(method: Function) -> Function:
        if version < 1:
            raise InvalidSettings(f"a command's version must be at least 1, not {version}")
        setattr(method, _MARK, Mark(name or method.__name__, version))
        return method

    return mark if function is None else mark(function)


def query[Function: Callable[..., Any]](function: Function, /) -> Function:
    """Mark a method of a `Machine` as a query, which must not change the state. Only the calling process runs it.

    A query keeps working during an election. A query that changes the state is undone, and raises `InvalidRequest`.
    Reading a missing key of a ``defaultdict`` is such a change.

    raftkv checks a query's first call for changes, and then every nth call if the serialised state has n KiB. With
    ``check=True``, or once you have imported `raftkv.testing`, every call is checked. A change by an unchecked call is
    rolled back before the state is next compared or saved. Until then your process sees the change, and a command whose
    result depends on the change stops the other programs. PySyncObj does not notice such a change either.
    """
    setattr(function, _MARK, Mark(function.__name__))
    return function


class MachineBase:
    """The methods of `Machine` that do not depend on the replication code, which is written against this class."""

    now: datetime = datetime.fromtimestamp(0, UTC)
    """The log time of the current or most recent command. It is the same in every process and never decreases."""

    def within(self, timeout: float) -> Self:
        """Return a view of the machine with a timeout of `timeout` seconds per call instead of 5.

        Example: ``bank.within(0.5).deposit("alice", 5)``.
        """
        return self

    def consistent(self) -> Self:
        """Return a view of the machine whose queries see every command acknowledged before them.

        Example: ``bank.consistent().balance("alice")``.
        """
        return self

    def close(self) -> None:
        """Stop following the machine. Its state stays in the cluster.

        If this program has called commands, it saves a snapshot, so that your next release has no calls to replay.
        """

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def snapshot(self) -> bytes:
        """Serialise the whole state. raftkv calls this method to save a snapshot.

        If your state is not in fields, override this method and `restore`, and return equal bytes for equal states.
        You are then responsible for the format, and raftkv does not compare your state between processes. If the bytes
        differ each time, as with a timestamp, raftkv can neither detect nor undo a query's changes.

        A state of up to 64 MiB is saved even at the cluster's quota. A state that would load differently is not saved,
        and raftkv logs ``state_not_saved``. To avoid that:

        - Keep each mutable object in one place.
        - Keep values true to their annotations. For example, do not store 2.5 in an ``int``.
        - Give nested objects no attributes besides their fields.
        - Write 0.0 rather than 0 in the ``float`` fields of nested Structs and dataclasses.

        A value may load as an equal value of its declared type, such as a tuple in a ``list`` field as a list. raftkv
        then logs ``state_converted``, except for an ``int`` in a ``float``. With ``check=True``, a command after which
        a container would change its kind is refused.

        A Struct with ``omit_defaults=True`` is saved without the fields that have their default. If you change a
        default, those records get the new default, as always in msgspec. raftkv logs ``default_changed``, unless fields
        or types change in the same release. If the state also has a set, you may get `UnknownFormat` instead, and need
        a migration.

        **State without declared types.** If an annotation would not restore a value, such as a decimal in a bare
        ``dict``, raftkv saves a *typed snapshot*, which also stores the value's type. Typed snapshots are much slower
        to save and to roll back. They support the tagged types of docs/reference/stored-classes.md, ``bytearray``,
        ``Counter``, ``OrderedDict``, the enums and records that the machine's annotations or module name, and a
        ``defaultdict`` whose factory is such a type. Import a record's module before you open the machine, or the
        record's class counts as deleted. Later edits have these effects:

        - You can declare a scalar type, such as a decimal, a date or an enum, in a rolling deployment, and roll back.
        - You can also declare a set, a tuple or a record. But once the new class has saved such values, the old class
          no longer opens the machine. To go back, keep the declaration, or pass ``accept_changes=True`` once, which
          turns the values into lists and dicts. The same applies whenever you remove such a declaration.
        - If you remove the declaration of a scalar type, the values keep their type. If your program no longer has
          their enum, members become their values.
        - If you rename a class, values take the only new class with the same fields, or with the same members. You can
          also name the class with an alias, ``Old = New``.
        - If you delete an enum or a member, or make an untyped list a set, you need ``accept_changes=True``, which
          turns the values into plain ones.
        - If you renumber an enum or delete a record's class, you need a migration or ``accept_changes=True``. With
          that option, members keep their names, and records become plain values.
        - If you drop a record's field, add a required field, or make the constructor reject or alter the stored
          fields, you need a migration.

        A typed snapshot also keeps a *call history*: the last state that needed no types, and the successful calls
        since. The history is discarded when it reaches 512 KiB compressed, after a migration, once every value has
        exactly its declared type, and by ``raftkv history purge``. So what an edit does can depend on the machine's
        age. An edited class replays the history in three cases:

        1. You pass ``accept_changes=True``. The replayed state is then always used. For example, if a command now
           charges a fee, past calls pay the fee too.
        2. The class would lose a type, or cannot load the snapshot and has no ``migrate_fields``. The replayed state is
           used only if it equals the snapshot's data.
        3. ``migrate_fields`` raises, or its result does not load. The replayed state is used if it equals the
           snapshot's data. It is also used if the hook has migrated the state from which the replay starts, and the
           replay reproduces every saved value, possibly in a renamed field.

        In a replay, every call must succeed, and ``migrate_fields`` receives only the starting state, which is often
        empty. A replay that changes the data or replaces a migration logs ``state_recomputed``.
        """
        return msgspec.msgpack.encode({name: getattr(self, name) for name in definition_of(type(self)).fields})

    def restore(self, snapshot: bytes) -> None:
        """Load `snapshot` into this newly created machine. Fields that the snapshot lacks keep their defaults."""
        stored = definition_of(type(self)).state.decode(snapshot)
        for name in definition_of(type(self)).fields:
            if (value := getattr(stored, name)) is not UNSET:
                setattr(self, name, value)


AnyMachine = TypeVar("AnyMachine", bound=MachineBase)


def has_own_format(kind: type[MachineBase]) -> bool:
    """Return whether `kind` overrides `snapshot` or `restore`."""
    return kind.snapshot is not MachineBase.snapshot or kind.restore is not MachineBase.restore


_thread: Final = threading.local()


def running() -> str | None:
    """Return the name of the command or query that this thread is running, or None."""
    name: str | None = getattr(_thread, "running", None)
    return name


class Method:
    """A query or one version of a command, with codecs for its arguments and result.

    Args:
        function: The method as the user wrote it.
        mark: The metadata from its decorator.

    Raises:
        InvalidSettings: The signature lacks an annotation, has a parameter that cannot be passed by name, or uses a
            type that msgspec does not support.
    """

    def __init__(self, function: FunctionType, mark: Mark) -> None:
        self.name = function.__qualname__.rpartition("<locals>.")[2]
        self.mark = mark
        self.function = function
        hints = _hints(function, self.name)
        self.signature = signature(function)
        self.parameters = list(self.signature.parameters)[1:]
        if unclear := [name for name in [*self.parameters, "return"] if name not in hints]:
            raise InvalidSettings(f"{self.name} has no annotation for {', '.join(unclear)}")
        named = {Parameter.POSITIONAL_OR_KEYWORD, Parameter.KEYWORD_ONLY}
        if loose := [
            str(self.signature.parameters[name])
            for name in self.parameters
            if self.signature.parameters[name].kind not in named
        ]:
            raise InvalidSettings(
                f"{self.name} takes {loose[0]}, which cannot be passed by name; every parameter must allow that"
            )
        self.arguments_type: Any = GenericAlias(tuple, tuple(hints[name] for name in self.parameters))
        self._arguments: msgspec.msgpack.Decoder[tuple[Any, ...]] = _decoder(self.arguments_type, self.name)
        self.result_type: Any = hints["return"]
        self._result: msgspec.msgpack.Decoder[Any] = _decoder(self.result_type, self.name)
        self._untyped_result = UntypedParts(self.result_type)
        self.shape = shape_of({name: hints[name] for name in self.parameters})
        self._has_records = any("record" in names for names in self.shape.values())
        self._untyped = {name: UntypedParts(hints[name]) for name in self.parameters}

    def encode(self, args: tuple[object, ...], named: dict[str, object]) -> bytes:
        """Encode the arguments of a call for the journal.

        Raises:
            TypeError: The arguments do not match the signature.
            InvalidRequest: An argument has the wrong type, or would arrive as another for lack of an annotation.
        """
        bound = self.signature.bind(None, *args, **named)
        bound.apply_defaults()
        try:
            stored = msgspec.msgpack.encode([bound.arguments[name] for name in self.parameters], enc_hook=plain_scalar)
            decoded = self._arguments.decode(stored)
            if self._has_records and self.mark.version:
                stored = self._with_defaults(stored, decoded)
        except (TypeError, ValueError, OverflowError, RecursionError) as error:  # msgspec's own errors are ValueErrors
            note = unsupported_note(self.arguments_type)
            raise InvalidRequest(f"invalid arguments for {self.name}: {error}{note}") from error
        for name, untyped in self._untyped.items():
            try:
                if len(stored) > MAX_DEPTH:
                    check_depth(bound.arguments[name])
                for leaf in untyped.split(bound.arguments[name])[1]:
                    raise leaf.refusal()
            except Unstorable as error:
                raise InvalidRequest(
                    f"invalid arguments for {self.name}: {name}{error.path} {error.problem}; {error.advice}"
                ) from None
        return stored

    def _with_defaults(self, stored: bytes, decoded: tuple[Any, ...]) -> bytes:
        """Return the arguments with every field, so that a later change of a default does not change the call."""
        whole = msgspec.msgpack.encode(with_defaults(decoded))
        if whole != stored:
            if path := dropped_part(stored, whole):
                raise ValueError(f"the parameter's type has no field {path.removeprefix('[].')}")
            if comparable(self._arguments.decode(whole)) != comparable(decoded):
                raise ValueError("a constructor changes an argument each time it is decoded")
        return whole

    def check_whole(self, stored: bytes) -> None:
        """Raise `UnknownFormat` if decoding the arguments would drop a field."""
        if self._has_records:
            decoded = msgspec.msgpack.encode(with_defaults(list(self.arguments(stored).values())))
            if path := dropped_part(stored, decoded):
                raise UnknownFormat(
                    f"a call of {self.name} has the field {path.removeprefix('[].')}, which this program's class "
                    "lacks; keep the old class for this version of the command"
                )

    def arguments(self, stored: bytes) -> dict[str, Any]:
        """Decode the output of `encode` into keyword arguments.

        Raises:
            UnknownFormat: The arguments do not fit, because another program changed the signature but not the version.
        """
        try:
            return dict(zip(self.parameters, self._arguments.decode(stored), strict=True))
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise UnknownFormat(
                f"{self.name} has different parameters in another program with the same version ({error}); run the "
                "same code everywhere"
            ) from error

    def run(self, machine: MachineBase, arguments: dict[str, Any]) -> tuple[Any, Any]:
        """Call the method on `machine`. Return its result, and the plain copy whose digest the journal records.

        Raises:
            TypeError: The result does not match the return annotation.
            Exception: Anything that the method raises.
        """
        outer, _thread.running = running(), self.name
        try:
            result = self.function(machine, **arguments)
        finally:
            _thread.running = outer
        try:
            return result, self._result.decode(msgspec.msgpack.encode(result))
        except (TypeError, ValueError, OverflowError, RecursionError) as error:
            raise TypeError(
                f"{self.name} returned {result!r:.100}, which does not match its return annotation: {error}"
                + unsupported_note(self._result.type)
            ) from error

    def copy_for_caller(self, result: object, plain: object) -> Any:
        """Return the `plain` copy of `result`, or one that also has the scalars and members of its untyped places."""
        try:
            if self._untyped_result.surely_kept(result):
                return plain
            split, converted = self._untyped_result.split(result)
            if not converted:
                return plain
            kept = {b"%d" % id(leaf): leaf.part for leaf in converted}
            data = encode_leaves(split, lambda leaf: Ext(0, b"%d" % id(leaf)) if leaf.form else leaf.part)
            return Decoder(
                self.result_type,
                dec_hook=real_date,
                ext_hook=lambda code, key: kept.get(bytes(key), Ext(code, bytes(key))),
            ).decode(data)
        except Exception:  # a constructor may raise anything, and a command's recorded outcome must not change
            return plain


class Definition:
    """The commands, queries and state fields of a `Machine` subclass.

    Raises:
        InvalidSettings: The class cannot be replicated. The message says why.
    """

    def __init__(self, kind: type[MachineBase]) -> None:
        hints = _hints(kind, kind.__name__)
        self.commands: dict[str, dict[int, Method]] = {}
        """Methods by command name and version."""
        self.queries: dict[str, Method] = {}
        for name in sorted(dir(kind)):
            function = getattr(kind, name)
            mark = getattr(function, _MARK, None)
            if not isinstance(mark, Mark):
                continue
            method = Method(function, mark)
            if mark.version == 0:
                self.queries[name] = method
            elif self.commands.setdefault(mark.name, {}).setdefault(mark.version, method) is not method:
                raise InvalidSettings(f"{kind.__name__} has version {mark.version} of the command {mark.name} twice")
        for name, versions in self.commands.items():
            if versions[max(versions)].function.__name__ != name:
                raise InvalidSettings(
                    f"the newest version of the command {name} of {kind.__name__} must be the method {name}"
                )
        self.fields: list[str] = []
        for name, declared in getattr(kind, "__dataclass_fields__", {}).items():
            if name in hints and not _is_constant(hints[name]):
                self.fields.append(name)
            elif name in hints and declared.default_factory is not MISSING:
                raise InvalidSettings(
                    f"{kind.__name__}.{name} is mutable but Final, which excludes it from the state; remove Final"
                )
        for name in [*self.fields, *self.commands, *self.queries]:
            if hasattr(MachineBase, name) or name in ("replicated", "_replica"):
                raise InvalidSettings(f"{kind.__name__}.{name} needs another name: Machine reserves this one")
        columns = [(name, _widen_floats(hints[name]) | UnsetType, UNSET) for name in self.fields]
        self.state: msgspec.msgpack.Decoder[Any] = _decoder(msgspec.defstruct(kind.__name__, columns), kind.__name__)
        self.shape = shape_of({name: hints[name] for name in self.fields})
        self.typed_dicts = typed_dict_paths({name: hints[name] for name in self.fields})
        self._kind = kind
        hooks = (getattr(kind, name, None) for name in ("migrate_fields", "migrate_state"))
        self.migration: Callable[[dict[str, Any]], object] | None = next(
            (hook for hook in hooks if hook is not None and not hasattr(hook, _MARK)), None
        )

    @cached_property
    def defaults(self) -> dict[str, object]:
        """The fields of the initial state."""
        initial = self._kind()
        return {name: getattr(initial, name) for name in self.fields}

    @property
    def newest(self) -> dict[str, int]:
        """The newest version of each command."""
        return {name: max(versions) for name, versions in self.commands.items()}


def definition_of(kind: type[MachineBase]) -> Definition:
    """Return the cached definition of `kind`. It is built on first use, when forward references can be resolved."""
    if kind not in _definitions:
        _definitions[kind] = Definition(kind)
    return _definitions[kind]


_definitions: Final[dict[type, Definition]] = {}


def _hints(named: Any, name: str) -> dict[str, Any]:
    try:
        return get_type_hints(named, include_extras=True)
    except NameError as error:
        raise undefined_name(name, error) from error
    except TypeError as error:
        raise InvalidSettings(f"the annotations of {name} cannot be read: {error}") from error


def _is_constant(hint: Any) -> bool:
    """Return whether `hint` is ClassVar or Final. Such attributes are not part of the state."""
    return any(hint is constant or get_origin(hint) is constant for constant in (ClassVar, Final))


def _widen_floats(hint: Any) -> Any:
    """Return `hint` with every ``float`` widened to ``int | float``.

    Python allows an int in a float field, but msgspec would decode it as a float. A process restored from a snapshot
    would then diverge from the others.
    """
    exact = _with_int(hint)
    try:
        msgspec.msgpack.Decoder(exact)
    except TypeError, NameError:  # another member of the union is encoded as an int; or `_decoder` will refuse it
        return hint
    return exact


def _with_int(hint: Any) -> Any:
    if hint is float:
        return int | float
    origin, parts = get_origin(hint), get_args(hint)
    if origin is Annotated:
        return (
            Annotated[(int, *parts[1:])] | hint if parts[0] is float else Annotated[(_with_int(parts[0]), *parts[1:])]
        )
    if origin in (Union, UnionType):
        return Union[tuple(map(_with_int, parts))]  # noqa: UP007 # dynamic union
    if origin in (None, Literal):
        return hint
    return origin[tuple(map(_with_int, parts))]


def _decoder(kind: Any, name: str) -> msgspec.msgpack.Decoder[Any]:
    try:
        return msgspec.msgpack.Decoder(kind, dec_hook=real_date)
    except NameError as error:
        raise undefined_name(name, error) from error
    except TypeError as error:
        raise InvalidSettings(f"{name} has a type that cannot be stored: {error}") from error
