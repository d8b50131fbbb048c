"""Share consumers and Kafka's tools for share groups, each case against brokers of its own."""

from .cases.model import parametrize
from .cases.share_groups import CASES


@parametrize(CASES)
def test(case, launcher):
    case.run(launcher)
