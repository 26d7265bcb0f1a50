"""The steps of a scenario. README.md describes each verb."""

import json
import os
import re
import shlex
from datetime import datetime, timedelta
from difflib import get_close_matches
from functools import partialmethod
from pathlib import Path
from urllib.parse import quote, urlencode
from zoneinfo import ZoneInfo

import grpc
import mqtt5
from google.protobuf import json_format

from appliance.rpc.methods import CHECKPOINT, METHODS, WRITE
from appliance.util.units import parse_duration, parse_size
from tests.scenarios.runner import clients
from tests.scenarios.runner.machine import CLIENT_ADDRESS, LOCAL_SOCKET
from tests.scenarios.runner.shell import Outcome, format_json, run_line

_METHODS = {method.path[1:].removeprefix("raftberry.v1."): method for method in METHODS}
_COMMANDS = ("$", "given", "terminal")
_WITH_PAYLOAD = ("line", "mqtt", "retain", "client")
_WITH_INPUT = (*_COMMANDS, "file", "line", "mqtt", "retain", "call", "http", "influxql", "preview")
_EPOCH = datetime.fromisoformat("1970-01-01T00:00Z")
_TIME = r"now|[+-]\d+[a-z]+|\d{4}-\d\d-\d\dT\S+"
_UNPRINTABLE = re.compile(r"[\x00-\x08\x0b-\x1f\x7f\x85\u2028\u2029\ufeff]")


class Steps:
    """Takes the steps of one scenario on a machine. The verb NAME is the method `do_NAME`."""

    def __init__(self, machine):
        self._machine = machine
        self._mqtt_clients = {}
        self._mqtt_client_id = "device"
        self._deliveries = []
        self._is_broker_on = False

    def take(self, step):
        """Return the lines of a step's output, with the messages that left the node meanwhile."""
        machine = self._machine
        assert step.verb in VERBS, f"there is no verb `{step.verb}`"
        act = self.do_command if step.verb == "$" else getattr(self, f"do_{step.verb}")
        assert step.verb in _WITH_INPUT or not step.inputs, f"`{step.verb}` takes no input"
        # The steps before the first that needs the node may configure it.
        is_setting = step.verb in ("clock", "disk", "file") or step.argument.startswith("export ")
        if not (machine.is_running or is_setting):
            machine.start()
        is_command = step.verb in _COMMANDS
        if is_command:
            outcome = act(step.argument, step.text)
        else:
            argument, pipeline = self._with_variables(step.argument), ""
            if step.verb not in _WITH_PAYLOAD:
                argument, _, pipeline = argument.partition(" | ")
            outcome = act(argument.strip(), self._with_variables(step.text)) or Outcome()
            if pipeline and not outcome.status:
                outcome = run_line(pipeline, outcome.out)
        machine.settle()
        # A record can only come back at the restart if the store has held it.
        if machine.is_running and (is_command or step.verb == "call"):
            list(clients.call(LOCAL_SOCKET, CHECKPOINT, CHECKPOINT.request()))
        lines = [
            *_lines(outcome.out),
            *(f"! {line}".rstrip() for line in _lines(outcome.err)),
            *([f"[exit {outcome.status}]"] if outcome.status > 0 else []),
            *self._sent_lines(),
        ]
        return [line.replace(f"{machine.folder}/", "") for line in lines]

    def finish(self):
        """Let the node end what the steps have begun. Return the lines of the messages that it still sends."""
        self._machine.pass_time(parse_duration("2s"))
        lines = self._sent_lines()
        while self._mqtt_clients:
            self._mqtt_clients.popitem()[1].disconnect()
        self._machine.settle()
        return lines

    def _sent_lines(self):
        messages = [(f"POST {url.host}{url.path}", body.content) for url, body in self._machine.posts]
        messages += self._deliveries
        self._machine.posts.clear()
        self._deliveries.clear()
        return [line for head, content in messages for line in _lines(f"-> {head} ".encode() + content)]

    def _with_variables(self, text):
        def value_of(found):
            escape, name = found.groups()
            if escape:
                return found[0][1:]
            assert name[0].isdigit() or name in os.environ, rf"{name} is not set; \${{{name}}} is plain text"
            return str(self._time_ns(name)) if name[0].isdigit() else os.environ[name]

        return re.sub(r"(\\?)\$\{(\d{4}-[^}]+|\w+)\}", value_of, text)

    def _time_ns(self, text):
        now_ns = self._machine.clock.wall_ns
        if text[0] in "+-":
            return now_ns + int(f"{text[0]}1") * parse_duration(text[1:])
        if text == "now":
            return now_ns
        time = datetime.fromisoformat(text)
        assert time.tzinfo, f"{text} needs a zone, such as Z"
        return (time - _EPOCH) // timedelta(microseconds=1) * 1_000

    # commands and files

    def do_command(self, line, text):
        return run_line(line, text.encode())

    def do_given(self, line, text):
        outcome = self.do_command(line, text)
        assert not outcome.status, f"exit status {outcome.status}: {os.fsdecode(outcome.err)}"
        return Outcome()

    def do_terminal(self, line, text):
        return run_line(line, text.encode(), is_terminal=True)

    def do_file(self, name, text):
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text, "utf-8")

    # gRPC

    def do_call(self, argument, text):
        name, _, fields = argument.partition(" ")
        assert name in _METHODS, f"there is no method {name}; close: {get_close_matches(name, _METHODS)}"
        method = _METHODS[name]
        return self._call(method, json_format.Parse(fields + text or "{}", method.request()))

    def do_readings(self, argument, _text):
        sensor, metric, start, every, interval, *words = shlex.split(argument)
        assert every == "every", "readings SENSOR METRIC START every INTERVAL VALUE..."
        start_ns, interval_ns = self._time_ns(start), parse_duration(interval)
        values = [value for word in words for value in _expand(word)]
        points = {start_ns + count * interval_ns: one for count, one in enumerate(values) if one is not None}
        readings = {"sensor": sensor, "metric": metric, "time_unix_nano": points, "value": points.values()}
        outcome = self._call(WRITE, WRITE.request(readings=[readings]))
        return outcome if outcome.status else None

    def _call(self, method, request):
        token = os.environ.get("RAFTBERRY_TOKEN", "")
        out = ""
        try:
            for response in clients.call(CLIENT_ADDRESS if token else LOCAL_SOCKET, method, request, token):
                out += (
                    format_json(json_format.MessageToDict(response, preserving_proto_field_name=True)) + "\n"
                )
        except grpc.RpcError as error:
            return _refusal(clients.describe_failure(error), out)
        return Outcome(out.encode())

    # HTTP

    def do_http(self, argument, text):
        method, target, *header_lines = shlex.split(argument)
        headers = dict(line.split(": ", 1) for line in header_lines if line != "-i")
        response = self._request(method, quote(target, safe="/?&=%+*:,"), headers, text)
        if "-i" not in header_lines:
            return _outcome_of(response)
        head = [f"{response.status} {response.reason}", *map(": ".join, response.getheaders()), "", ""]
        return Outcome("\n".join(head).encode() + response.read())

    def do_get(self, argument, _text):
        return self.do_http(f"GET {argument}", "")

    def _view_span(self, view, argument, text):
        sensor, metric, start, end, *words = shlex.split(argument)
        span = {"start": self._time_ns(start) / 10**6, "end": self._time_ns(end) / 10**6}
        asked = {"sensor": sensor, "metric": metric, **span, **dict(word.split("=", 1) for word in words)}
        query = urlencode(asked | ({"correction": text} if text else {}))
        response = self._request("GET", f"/api/v1/{view}?{query}", {}, "")
        if response.status != 200:
            return _outcome_of(response)
        answer = _readable(json.loads(response.read()), ZoneInfo(asked.get("timezone", "UTC")))
        return Outcome(format_json(answer).encode())

    do_chart = partialmethod(_view_span, "chart")
    do_preview = partialmethod(_view_span, "preview")
    do_mark = partialmethod(_view_span, "mark")

    def do_line(self, argument, text):
        body = re.sub(rf"(?m) ({_TIME})$", lambda time: f" {self._time_ns(time[1])}", f"{argument}\n{text}")
        return _outcome_of(self._request("POST", "/write", {}, body.lstrip("\n")))

    def do_influxql(self, argument, text):
        query = urlencode({"db": "raftberry", "q": f"{argument} {text}".strip()})
        response = self._request("POST", f"/query?{query}", {}, "")
        if response.status != 200:
            return _outcome_of(response)
        results = json.loads(response.read())["results"]
        return Outcome("".join(f"{line}\n" for one in results for line in _table_of(one)).encode())

    def _request(self, method, target, headers, text):
        if token := os.environ.get("RAFTBERRY_TOKEN"):
            headers = {"Authorization": f"Bearer {token}", **headers}
        return self._machine.loop.wait(clients.request_http(method, target, headers, text.encode()))

    # MQTT

    def do_client(self, argument, _text):
        self._mqtt_client_id, *words = shlex.split(argument)
        options = dict(word.split("=", 1) for word in words)
        return self._connect(**options) if options or self._mqtt_client is None else None

    def do_mqtt(self, argument, text, *, is_retained=False):
        found = re.fullmatch(r"('[^']*'|[^'\s]\S*) *(.*)", argument)
        assert found, "the topic, or its closing quote, is missing"
        topic, payload = found.groups()
        assert not (payload and text), "the payload is either on this line or in the input"
        content = (payload + text).rstrip("\n").encode()
        fields = {"payload": content, "retain": is_retained, "qos": mqtt5.QoS.AT_LEAST_ONCE, "packet_id": 1}
        return self._ask(mqtt5.PublishPacket(topic=topic.strip("'"), **fields))

    def do_retain(self, argument, text):
        return self.do_mqtt(argument, text, is_retained=True)

    def do_subscribe(self, pattern, _text):
        subscription = mqtt5.TopicFilter(pattern=pattern, max_qos=mqtt5.QoS.AT_LEAST_ONCE)
        return self._ask(mqtt5.SubscribePacket(packet_id=1, topic_filters=[subscription]))

    def do_unplug(self, client_id, _text):
        assert client_id in self._mqtt_clients, f"no client `{client_id}` is connected"
        self._mqtt_clients.pop(client_id).transport.abort()
        # Nobody waits for the will's acknowledgement, so the broker takes up to a second to store it.
        self._machine.loop.sleep(1)

    @property
    def _mqtt_client(self):
        client = self._mqtt_clients.get(self._mqtt_client_id)
        return None if client is None or client.transport.is_closing() else client

    def _connect(self, user=None, password=None, will="", keep="0s"):
        if not self._is_broker_on:
            self._is_broker_on = True
            assert run_line("raftberry mqtt broker on").status == 0
        client_id = self._mqtt_client_id

        def note(message):
            head = f"{client_id} gets {'retained ' * message.retain}{message.topic}"
            self._deliveries.append((head, message.payload or b""))

        topic, _, payload = will.partition(" ")
        self._mqtt_clients[client_id] = client = clients.MqttClient(note)
        connecting = client.connect(
            client_id=client_id,
            username=user,
            password=password,
            will=mqtt5.Will(topic=topic, payload=payload.encode(), retain=True) if will else None,
            session_expiry_interval=parse_duration(keep) // 10**9,
        )
        return _outcome_of_packet(self._machine.loop.wait(connecting))

    def _ask(self, packet):
        refusal = None if self._mqtt_client else self._connect()
        return refusal or _outcome_of_packet(self._machine.loop.wait(self._mqtt_client.ask(packet)))

    # time and faults

    def do_pass(self, duration, _text):
        self._machine.pass_time(parse_duration(duration))

    def do_skip(self, duration, _text):
        self._machine.pass_time(parse_duration(duration), parse_duration(duration))

    def do_clock(self, argument, _text):
        time, *state = argument.split()
        assert state in ([], ["unsynchronised"]), "clock TIME [unsynchronised]"
        self._machine.clock.wall_ns = self._time_ns(time)
        self._machine.is_clock_synchronized = not state

    def do_restart(self, duration, _text):
        self._machine.stop()
        self._start_after(duration)

    def do_kill(self, duration, _text):
        self._machine.kill()
        self._start_after(duration)

    def _start_after(self, duration):
        self._machine.clock.advance(parse_duration(duration or "0s"))
        self._machine.start()

    def do_disk(self, size, _text):
        self._machine.disk_free_bytes = parse_size(size.removesuffix(" free"))

    def do_receiver(self, status, _text):
        self._machine.receiver_status = int(status)


VERBS = {"$", *(name.removeprefix("do_") for name in vars(Steps) if name.startswith("do_"))} - {"command"}


def _lines(output):
    text = output.decode(errors="backslashreplace").rstrip("\n")
    shown = _UNPRINTABLE.sub(lambda found: found[0].encode("unicode_escape").decode(), text)
    return [line.rstrip() for line in shown.split("\n")] if shown else []


def _expand(word):
    """Return the values of a word: `_` is none, `5x3` is 5 5 5, `5+2x3` is 5 7 9, and `_x3` three gaps."""
    first, increment, count = re.fullmatch(r"(.+?)([+-][\d.]+(?=x))?(?:x(\d+))?", word).groups()
    offsets = (position * float(increment or 0) for position in range(int(count or 1)))
    return [None if first == "_" else round(float(first) + offset, 9) for offset in offsets]


def _readable(value, zone):
    """Return JSON with its times as text, and its floats rounded, so that the order of a sum does not show."""
    if isinstance(value, dict):
        return {name: _readable(one, zone) for name, one in value.items()}
    if isinstance(value, list):
        return [_readable(one, zone) for one in value]
    if re.fullmatch(r"1\d{12}(\.\d+)?|1\d{18}", str(value)):
        time_us = int(value) // 1_000 if isinstance(value, str) else value * 1_000
        time = (_EPOCH + timedelta(microseconds=time_us)).astimezone(zone)
        text = time.isoformat(timespec="auto" if time.second or time.microsecond else "minutes")
        return text.replace("+00:00", "Z")
    return float(f"{value:.10g}") if isinstance(value, float) else value


def _refusal(text, out=""):
    """Return the outcome of a refused request. Its status stops a pipeline, and is not shown."""
    return Outcome(out.encode(), text.encode(), -1)


def _outcome_of(response):
    text = response.read().decode(errors="backslashreplace")
    if text and response.headers.get_content_type() == "application/json":
        text = format_json(json.loads(text))
    return Outcome(text.encode()) if response.status < 300 else _refusal(f"{response.status} {text}")


def _outcome_of_packet(answer):
    if answer is None:
        return _refusal("the broker closed the connection")
    codes = answer.reason_codes if isinstance(answer, mqtt5.SubAckPacket) else [answer.reason_code]
    refused = [code.name for code in codes if code.value >= 0x80]
    return _refusal(" ".join(filter(None, [*refused, answer.reason_str]))) if refused else None


def _table_of(result):
    """Yield the lines of one statement's result, much as the program `influx` prints them."""
    for name in result.keys() - {"statement_id", "series"}:
        yield f"{name}: {format_json(result[name])}"
    for series in result.get("series", ()):
        if "name" in series:
            yield ",".join([series["name"], *map("=".join, series.get("tags", {}).items())])
        cells = [[format_json(cell).strip('"') for cell in row] for row in series.get("values", ())]
        rows = [series["columns"], *cells]
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        yield from ("  ".join(map(str.ljust, row, widths)) for row in rows)
