"""The refused roll-ups that the status names."""

from appliance.replication.retention.roll_up_refusals import RollUpName, RollUpRefusals
from tests.replication.harness import FakeClock

A, B, C = (RollUpName(sensor, "m", "1h") for sensor in "abc")


def test_a_refusal_stays_while_searches_meet_it_and_one_of_the_log_rests_for_an_hour():
    clock = FakeClock()
    refusals = RollUpRefusals(clock)

    def search(reasons):
        refusals.begin_search()
        for name, reason in reasons.items():
            refusals.foresee(name, reason)
        refusals.end_search()
        return refusals.problem().partition(";")[0]

    refusals.add(C, "no room")
    assert search({B: "long", A: "longer", C: ""}) == "roll-up of a/m to 1h (and 2 more) is refused: longer"
    assert search({B: "long", C: ""}) == "roll-up of b/m to 1h (and 1 more) is refused: long"
    clock.now_ns += 3_600 * 10**9 - 1
    assert search({B: "", C: ""}) == "roll-up of c/m to 1h is refused: no room"
    clock.now_ns += 1
    assert search({C: ""}) == ""
    refusals.add(C, "no room")
    refusals.clear()
    assert not refusals.holds(C)
