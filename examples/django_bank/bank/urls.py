"""The bank's pages."""

from django.http import HttpRequest, HttpResponseBadRequest, JsonResponse
from django.urls import path

from bank.tasks import client, deposit


def add_deposit(request: HttpRequest, account: str) -> JsonResponse:
    """Enqueue a deposit, and answer with its id."""
    try:
        cents = int(request.POST.get("cents", ""))
    except ValueError:
        return HttpResponseBadRequest("POST a whole number of cents")
    more = {"note": request.POST["note"]} if "note" in request.POST else {}
    return JsonResponse({"id": deposit.enqueue(account, cents, **more).id}, status=202)


def show_account(request: HttpRequest, account: str) -> JsonResponse:
    """Answer with the balance."""
    return JsonResponse({"cents": int(client.hget("balances", account) or 0)})


urlpatterns = [path("accounts/<account>", show_account), path("accounts/<account>/deposits", add_deposit)]
